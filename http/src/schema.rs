//! A program's types as JSON Schema.

use plimsoll_core::codec::notation::Notation;
use plimsoll_core::thunk::schema::types::{Definition, Type};
use serde_json::{Value as Json, json};

/// The schema of a type. It refers to the definitions as components of an OpenAPI document.
pub(crate) fn schema(of: &Type, definitions: &[Definition]) -> Json {
    let inner = |part: &Type| schema(part, definitions);
    let holding =
        |name: &str, part| json!({ "type": "object", "properties": { name: inner(part) }, "required": [name] });
    match of {
        Type::Null => json!({ "type": "null" }),
        Type::Bool => json!({ "type": "boolean" }),
        Type::Integer { bits, is_signed } => integer(*bits, *is_signed),
        Type::Time => integer(64, false),
        Type::Float => json!({ "type": "number" }),
        Type::Text | Type::TimeText | Type::Uuid => json!({ "type": "string" }),
        Type::Notated(Notation::Date) => json!({ "type": "string", "format": "date" }),
        Type::Notated(Notation::Time) => json!({ "type": "string", "format": "time-local" }),
        Type::Notated(Notation::DateTime) => json!({ "type": "string", "format": "date-time-local" }),
        Type::Notated(Notation::OffsetDateTime) => json!({ "type": "string", "format": "date-time" }),
        Type::Notated(Notation::Decimal) => json!({ "type": ["string", "number"], "format": "decimal" }),
        Type::Char => json!({ "type": "string", "minLength": 1, "maxLength": 1 }),
        Type::Bytes | Type::Raw => json!({ "oneOf": [inner(&Type::Text), holding("hex", &Type::Text)] }),
        Type::Any => json!({}),
        Type::Unknown(why) => json!({ "description": format!("Not described: {why}") }),
        Type::Nullable(part) => json!({ "anyOf": [inner(part), { "type": "null" }] }),
        Type::List(part) => json!({ "type": "array", "items": inner(part) }),
        Type::Tuple(parts) if parts.is_empty() => json!({ "type": "array", "maxItems": 0 }),
        Type::Tuple(parts) => {
            let (items, length) = (Json::from_iter(parts.iter().map(inner)), parts.len());
            json!({ "type": "array", "prefixItems": items, "minItems": length, "maxItems": length })
        }
        Type::Map(part) => json!({ "type": "object", "additionalProperties": inner(part) }),
        Type::Pairs(pair) => json!({ "type": ["array", "object"], "items": inner(pair), "maxProperties": 0 }),
        Type::Struct(fields) => {
            let properties = Json::from_iter(fields.iter().map(|field| (field.name, inner(&field.content))));
            let required = fields.iter().filter(|field| !field.is_optional).map(|field| field.name);
            json!({ "type": "object", "properties": properties, "required": Json::from_iter(required) })
        }
        Type::Enum(variants) if variants.is_empty() => json!({ "not": {} }),
        Type::Enum(variants) => {
            let variants = variants.iter().map(|(name, content)| match content {
                Some(content) => holding(name, content),
                None => json!({ "const": name }),
            });
            json!({ "oneOf": Json::from_iter(variants) })
        }
        Type::Named(index) => json!({ "$ref": format!("#/components/schemas/{}", definitions[*index].name) }),
    }
}

fn integer(bits: u32, is_signed: bool) -> Json {
    let mut schema = match bits {
        ..=64 => json!({ "type": "integer" }),
        _ => json!({ "type": ["integer", "string"] }),
    };
    if bits < 64 {
        let bound = 1_i64 << (bits - u32::from(is_signed));
        schema["minimum"] = json!(-bound);
        schema["maximum"] = json!(bound - 1);
    }
    if !is_signed {
        schema["minimum"] = json!(0);
    }
    schema
}

#[cfg(test)]
#[allow(dead_code, reason = "only the shapes of these types are read")]
mod tests {
    use std::collections::BTreeMap;
    use std::num::NonZeroU8;

    use plimsoll::id::TransactionId;
    use plimsoll::table::{Cursor, Page};
    use plimsoll::thunk::{Evaluation, Registry, Thunk};
    use plimsoll::transaction::Abort;
    use plimsoll_core::thunk::interface::Interface;
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Echo<T>(T);

    impl<T: Serialize + DeserializeOwned + 'static> Thunk for Echo<T> {
        const NAME: &'static str = "echo";
        const VERSION: u32 = 1;
        type Output = T;

        fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<T, Abort> {
            Err(Abort::Skipped)
        }
    }

    /// The named schemas of a type that is both an argument and an output, and its gaps.
    fn described<T: Serialize + DeserializeOwned + 'static>() -> (Json, Vec<String>) {
        let mut registry = Registry::new();
        registry.register::<Echo<T>>().unwrap();
        let Interface { definitions, gaps, .. } = Interface::of(&registry, &|id| id.name == "echo", &|_| true, &[]);
        let named = definitions
            .iter()
            .map(|one| (&one.name, schema(&one.body, &definitions)));
        (named.collect(), gaps)
    }

    fn names(object: &Json) -> Vec<&str> {
        let mut names = Vec::from_iter(object.as_object().unwrap().keys().map(String::as_str));
        names.sort_unstable();
        names
    }

    #[derive(Serialize, Deserialize)]
    enum Condition {
        Both(Box<Condition>, Box<Condition>),
        Below { most: i8 },
        Always,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "String")]
    struct Picky(String);

    impl TryFrom<String> for Picky {
        type Error = String;

        fn try_from(text: String) -> Result<Self, String> {
            Err(text)
        }
    }

    #[test]
    fn every_field_and_variant_is_described_once_and_defaults_are_optional() {
        #[derive(Serialize, Deserialize)]
        struct Order {
            id: TransactionId,
            #[serde(alias = "condition")]
            when: Condition,
            note: Option<String>,
            #[serde(default)]
            counts: BTreeMap<String, (Cursor, NonZeroU8, f64)>,
        }
        let (named, gaps) = described::<Order>();
        assert_eq!((names(&named), gaps), (vec!["Condition", "Order"], vec![]));
        let properties = &named["Order"]["properties"];
        assert_eq!(names(properties), ["counts", "id", "note", "when"]);
        assert_eq!(named["Order"]["required"], json!(["id", "when"]));
        let counted = &properties["counts"]["additionalProperties"]["prefixItems"];
        assert_eq!(
            (&counted[1]["maximum"], &counted[2]["type"]),
            (&json!(255), &json!("number"))
        );
        let variants = &named["Condition"]["oneOf"];
        assert_eq!(variants[0]["properties"]["Both"]["prefixItems"][1], properties["when"]);
        assert_eq!(
            variants[1]["properties"]["Below"]["properties"]["most"]["minimum"],
            -128
        );
        assert_eq!(variants[2], json!({ "const": "Always" }));
    }

    #[test]
    fn a_field_that_refuses_every_value_hides_no_other() {
        #[derive(Serialize, Deserialize)]
        struct Form {
            first: Picky,
            second: bool,
            third: Option<Json>,
        }
        let (named, gaps) = described::<Form>();
        assert_eq!(named["Form"]["properties"]["second"]["type"], "boolean");
        assert_eq!(
            (&named["Form"]["required"], gaps),
            (&json!(["first", "second"]), vec![])
        );
    }

    mod forest {
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) struct Condition(Vec<Condition>);
    }

    #[test]
    fn different_types_of_one_name_stay_apart() {
        let (named, gaps) = described::<(Page<u8, Page<u8, bool>>, Condition, forest::Condition)>();
        let expected = vec!["Condition", "ForestCondition", "PageOfU8Bool", "PageOfU8PageU8Bool"];
        assert_eq!((names(&named), gaps), (expected, vec![]));
        assert_eq!(
            named["ForestCondition"]["items"]["$ref"],
            "#/components/schemas/ForestCondition"
        );
    }

    #[test]
    fn each_unknown_part_is_reported_with_its_field() {
        #[derive(Serialize, Deserialize)]
        #[serde(tag = "kind")]
        enum Tagged {
            One,
        }
        #[derive(Serialize, Deserialize)]
        struct Flat {
            #[serde(flatten)]
            page: Page<u8, u8>,
        }
        #[derive(Serialize, Deserialize)]
        #[serde(transparent)]
        struct Endless(Vec<Endless>);
        #[derive(Serialize, Deserialize)]
        struct All {
            a: Tagged,
            b: Flat,
            c: (Picky, u8),
            d: Endless,
        }
        let (_, gaps) = described::<All>();
        assert_eq!(gaps.len(), 8, "{gaps:?}");
        for (gap, (field, why)) in gaps
            .iter()
            .zip([("a", "Tagged"), ("b", "flatten"), ("c", "tuple"), ("d", "levels")])
        {
            assert!(
                gap.starts_with(&format!("`{field}` in the output of echo")) && gap.contains(why),
                "{gap}"
            );
        }
    }
}
