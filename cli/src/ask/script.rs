//! Several operations as one transaction: the words in which a user writes [`Operations`].

use plimsoll::internal::text::content;
use plimsoll::key::{Key, Value};
use plimsoll::thunk::{Entry, Expected, Intent, Operation, Operations, Operator};

use super::fields::{Field, split};
use super::shown::Form;

/// The word for an operation.
pub(crate) fn word(operation: &Operation) -> &'static str {
    match operation {
        Operation::Get { .. } => "get",
        Operation::Delete { .. } => "delete",
        Operation::Expect {
            expected: Expected::Absent,
            ..
        } => "absent",
        Operation::Expect { .. } => "expect",
        Operation::Write(Entry { on_conflict, .. }) => match on_conflict {
            Intent::Append(Operator::Add) => "add",
            Intent::Append(Operator::Min) => "min",
            Intent::Append(Operator::Max) => "max",
            Intent::Append(Operator::Append) => "append",
            Intent::Append(Operator::Union) => "union",
            Intent::Replace | Intent::Fail(_) | Intent::Ignore(_) => "put",
        },
    }
}

/// Parses the operations in a list of words. The error says which operation is wrong, counted
/// from 1.
pub(crate) fn from_words(words: &[String], form: Form) -> Result<Operations, String> {
    let mut operations = Vec::new();
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let at = operations.len() + 1;
        let mut fields = words.by_ref().map(|word| Field(word.into()));
        let operation = operation(word, &mut fields, form).map_err(|problem| format!("operation {at}: {problem}"))?;
        operations.push(operation);
    }
    Ok(Operations { operations })
}

/// Parses the operations in a text, one on each line, with the fields of [`split`]. The error says
/// which line is wrong, counted from 1.
pub(crate) fn from_lines(text: &str, form: Form) -> Result<Operations, String> {
    let lines = (1..).zip(text.lines()).filter(|(_, line)| content(line).is_some());
    let parsed = lines.map(|(number, line)| from_line(line, form).map_err(|why| format!("line {number}: {why}")));
    let operations = parsed.collect::<Result<_, _>>()?;
    Ok(Operations { operations })
}

fn from_line(line: &str, form: Form) -> Result<Operation, String> {
    let line = line.trim_start();
    let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let mut fields = split(rest)?.into_iter();
    // A script that prints `put KEY VALUE` with an empty value leaves only the space before it.
    let empty = (fields.len() == 1 && rest.ends_with(' ')).then(|| Field(Vec::new()));
    let operation = operation(word, &mut fields.by_ref().chain(empty), form)?;
    match fields.next() {
        None => Ok(operation),
        Some(Field(more)) => Err(format!(
            "unexpected `{}`: `{word}` takes only a key; put quotes around one that has spaces",
            String::from_utf8_lossy(&more)
        )),
    }
}

fn operation(word: &str, fields: &mut impl Iterator<Item = Field>, form: Form) -> Result<Operation, String> {
    const WORDS: &str = "get, put, delete, add, min, max, append, union, expect, expect-number and absent";
    let known = [
        "get",
        "put",
        "delete",
        "add",
        "min",
        "max",
        "append",
        "union",
        "expect",
        "expect-number",
        "absent",
    ];
    if !known.contains(&word) {
        return Err(format!("unknown operation `{word}`; the operations are {WORDS}"));
    }
    let mut next = |what: &str| fields.next().ok_or_else(|| format!("`{word}` is missing its {what}"));
    let value = |Field(bytes)| match form.hex {
        true => form.value(&String::from_utf8_lossy(&bytes)),
        false => Ok(Value::new(bytes)),
    };
    let key = Key::new(value(next("key")?)?.as_bytes());
    let number = |Field(bytes)| {
        let text = String::from_utf8_lossy(&bytes);
        let number = text.parse().map(Operator::of_number);
        number.map_err(|_| format!("`{text}` is not a 64-bit integer"))
    };
    let expect = |key: Key, expected| Operation::Expect { key, expected };
    Ok(match word {
        "get" => Operation::Get { key },
        "delete" => Operation::Delete { key },
        "absent" => expect(key, Expected::Absent),
        "put" => Operation::put(key, value(next("value")?)?),
        "expect" => expect(key, Expected::Value(value(next("value")?)?)),
        "expect-number" => expect(key, Expected::Value(number(next("number")?)?)),
        "append" => Operation::merge(key, Operator::Append, value(next("bytes")?)?),
        "union" => {
            let element = vec![value(next("element")?)?.as_bytes().to_vec()];
            let operand = plimsoll::encode_value(&element).map_err(|error| error.to_string())?;
            Operation::merge(key, Operator::Union, operand)
        }
        _ => {
            let operator = match word {
                "add" => Operator::Add,
                "min" => Operator::Min,
                _ => Operator::Max,
            };
            Operation::merge(key, operator, number(next("number")?)?)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Result<Operations, String> {
        let words: Vec<String> = text.split(' ').map(str::to_owned).collect();
        from_words(&words, Form::default())
    }

    #[test]
    fn words_and_lines_give_the_same_operations() {
        let of_words = words("put a 1 delete b add counter 5 expect c 7 absent d get e union s x expect-number n -2");
        let of_lines = from_lines(
            "put a 1\ndelete b\nadd counter 5\n\n# a remark\nexpect c 7\nabsent d\nget e\nunion s x\nexpect-number n -2\n",
            Form::default(),
        );
        assert_eq!(of_words, of_lines);
        let script = of_words.unwrap();
        let told: Vec<_> = script.operations.iter().map(word).collect();
        assert_eq!(
            told,
            ["put", "delete", "add", "expect", "absent", "get", "union", "expect"]
        );
    }

    #[test]
    fn spacing_separates_fields_and_quotes_keep_it() {
        for (line, key, value) in [
            ("put  name Ann", "name", "Ann"),
            ("  put\tname \t Ann  Lee ", "name", "Ann  Lee"),
            (r#"put "my key" v"#, "my key", "v"),
            (r#"put 'C:\my' " a\n\"b\" " "#, r"C:\my", " a\n\"b\" "),
            (r#"put it's {"a": "b"} # c"#, "it's", r#"{"a": "b"} # c"#),
            ("put 山\u{3000}田 ''", "山\u{3000}田", ""),
            ("put a ", "a", ""),
        ] {
            let script = from_lines(line, Form::default()).unwrap();
            assert_eq!(script.operations, [Operation::put(key.into(), Value::from(value))]);
        }
        assert_eq!(from_lines("get a ", Form::default()), words("get a"));
    }

    #[test]
    fn what_is_printed_in_quotes_is_read_back() {
        let bytes: Vec<u8> = (0..=255).collect();
        let shown = Form::default().line(&bytes);
        let script = from_lines(&format!("put {shown} {shown}"), Form::default()).unwrap();
        let put = Operation::put(Key::new(bytes.clone()), Value::new(bytes));
        assert_eq!(script.operations, [put]);
    }

    #[test]
    fn a_doubtful_quote_is_refused() {
        for (line, expected) in [
            (r#"put "my key v"#, "the closing \" is missing"),
            (r#"put "a"b v"#, "unexpected `b v` after the closing quote"),
            (r#"put a "b" # c"#, "unexpected `# c` after the closing quote"),
            (r#"put a "C:\dir""#, "unknown escape"),
            (r#"put a "\xf""#, "unknown escape"),
            ("put “my key” v", "typographic quote"),
        ] {
            let told = from_lines(line, Form::default()).unwrap_err();
            assert!(told.starts_with("line 1: ") && told.contains(expected), "{told}");
        }
    }

    #[test]
    fn what_is_wrong_is_told_with_its_place() {
        for (text, expected) in [
            ("put a 1 drop b", "operation 2: unknown operation `drop`"),
            ("put a", "operation 1: `put` is missing its value"),
            ("add a x", "operation 1: `x` is not a 64-bit integer"),
            ("add a 9223372036854775808", "is not a 64-bit integer"),
        ] {
            let told = words(text).unwrap_err();
            assert!(told.contains(expected), "{text}: {told}");
        }
        let told = from_lines("get a\nget b c", Form::default()).unwrap_err();
        assert!(told.contains("line 2: unexpected `c`"), "{told}");
        let hex = Form { hex: true };
        assert!(from_lines("get xyz", hex).unwrap_err().contains("is not hexadecimal"));
    }
}
