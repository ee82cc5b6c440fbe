//! How releases up to 0.5.0 encode a call: with its terms and rules in the arguments of a pretended
//! thunk.
//!
//! The first byte of a wrapper holds its kind in the lowest two bits, and the stamp of its rules in
//! the next three. In the short kinds, the thunk's version and the length of its name follow with a
//! byte each, and then the name and the arguments. The general kind goes on in the usual encoding.

use serde::{Deserialize, Serialize};

use super::{Form, Submitted};
use crate::codec::{self, DecodeError};
use crate::encoding::text_of;
use crate::key::Value;
use crate::record::terms::{Keys, Terms};
use crate::rules::Rules;
use crate::thunk::{Evaluation, Guarded, Thunk};
use crate::transaction::{Abort, Content, ThunkId};

/// The name under which nodes declare the wrapper.
pub const WRAPPER_NAME: &str = "plimsoll.wrapped";

const GENERAL: u8 = 0;
const DECLARED: u8 = 1;
const OPEN: u8 = 2;

const STAMP_OF_4: u8 = 0b100;
const STAMP_OF_5: u8 = 0b1100;
const STAMP_OF_6: u8 = 0b1_1100;
const STAMP_BITS: u8 = STAMP_OF_6;

/// What a wrapper adds to the name and the arguments of its thunk, apart from its terms.
pub(in crate::record) const SHORT_BYTES: usize = WRAPPER_NAME.len() + 3;
pub(in crate::record) const GENERAL_BYTES: usize = WRAPPER_NAME.len() + 12;

/// A [`Guarded`] call of level 2, which is evaluated by rules of its own, or a wrapper that cannot
/// be decoded, which aborts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Unconverted {
    pub(in crate::record) thunk: ThunkId,
    pub(in crate::record) arguments: Value,
}

impl Unconverted {
    pub fn is_guarded(&self) -> bool {
        Guarded::is(&self.thunk)
    }

    /// # Errors
    ///
    /// It cannot be decoded.
    pub(crate) fn guarded(&self) -> Result<Guarded, DecodeError> {
        if !self.is_guarded() {
            return Err(decode(&self.arguments).expect_err("any other wrapper is converted"));
        }
        // Such a record has no stamp, so the rules of the first release decode it.
        let _rules = codec::under(Rules::Level4);
        codec::decode_value(&self.arguments)
    }

    pub(in crate::record) fn content(&self) -> Content {
        if self.is_guarded() {
            return content_of_guarded();
        }
        Content::of(&self.thunk, &self.arguments)
    }
}

/// The name and version of the wrapper.
pub fn wrapper() -> ThunkId {
    ThunkId::of::<Declaration>()
}

/// Whether a call of this thunk would be read as another call.
pub(crate) fn is_wrapper(thunk: &ThunkId) -> bool {
    *thunk == wrapper() || Guarded::is(thunk)
}

/// The content that all staged transactions share. Stored outcomes have it, so it cannot change.
pub(crate) fn content_of_stages() -> Content {
    Content::of(&wrapper(), &Value::default())
}

/// The content that all guarded calls share.
pub fn content_of_guarded() -> Content {
    Content::of(&ThunkId::of::<Guarded>(), &Value::default())
}

/// The call that a client of 0.5.0 means by this thunk and these arguments.
pub fn unwrap(thunk: ThunkId, arguments: Value) -> Submitted {
    unwrap_with_rules(thunk, arguments).0
}

/// The thunk and the arguments by which a node of 0.5.0 knows a call.
pub fn wrap(call: &Submitted) -> (ThunkId, Value) {
    // A client names no rules, since the node stamps its record.
    wrap_under(call, Rules::Level3)
}

pub(in crate::record) fn unwrap_with_rules(thunk: ThunkId, arguments: Value) -> (Submitted, Rules) {
    if !is_wrapper(&thunk) {
        let call = Submitted::bare(thunk, arguments);
        // A switch has no wrapper, and names its rules by its version.
        let rules = match call.thunk.version {
            _ if !call.is_switch() => Rules::Bare,
            0 | 1 => Rules::Level4,
            2 => Rules::Level5,
            3.. => Rules::Level6,
        };
        return (call, rules);
    }
    if thunk == wrapper()
        && let Ok(call) = decode(&arguments)
    {
        return (call, rules_of(arguments.as_bytes()[0]));
    }
    let unconverted = Unconverted { thunk, arguments };
    let (thunk, arguments) = match unconverted.guarded() {
        Ok(guarded) => (guarded.guarded(), guarded.arguments().clone()),
        Err(_) => (unconverted.thunk.clone(), unconverted.arguments.clone()),
    };
    let form = Form::Legacy(Box::new(unconverted));
    (Submitted { thunk, arguments, form }, Rules::Bare)
}

pub(in crate::record) fn wrap_under(call: &Submitted, rules: Rules) -> (ThunkId, Value) {
    let Submitted { thunk, arguments, form } = call;
    let short_kind = match form {
        Form::Bare => return (thunk.clone(), arguments.clone()),
        Form::Legacy(call) => return (call.thunk.clone(), call.arguments.clone()),
        Form::Declared => Some(DECLARED),
        Form::Open => Some(OPEN),
        Form::Conditional(_) => None,
    };
    let stamp = stamp_of(rules);
    if let Some(kind) = short_kind
        && let Ok(version) = u8::try_from(thunk.version)
        && let Ok(length) = u8::try_from(thunk.name.len())
    {
        let head = [kind | stamp, version, length];
        return (
            wrapper(),
            Value::joined([&head, thunk.name.as_bytes(), arguments.as_bytes()]),
        );
    }
    let terms = call.terms().expect("the forms without terms have returned");
    (
        wrapper(),
        codec::plain_value(&(GENERAL | stamp, thunk, arguments, terms)),
    )
}

fn decode(encoded: &Value) -> Result<Submitted, DecodeError> {
    if let Some(call) = decode_short(encoded.as_bytes()) {
        return Ok(call);
    }
    let (first, thunk, arguments, terms): (u8, ThunkId, Value, Terms) = codec::decode_plain(encoded.as_bytes())?;
    if first != GENERAL | stamp_of(rules_of(first)) {
        return Err(DecodeError::Malformed {
            expected: "wrapper",
            reason: format!("unknown kind {first}"),
        });
    }
    Ok(Submitted::on_terms(thunk, arguments, terms))
}

fn decode_short(encoded: &[u8]) -> Option<Submitted> {
    let ([first, version, length], rest) = encoded.split_first_chunk()?;
    let keys = match first & !STAMP_BITS {
        DECLARED => Keys::Declared,
        OPEN => Keys::Open,
        _ => return None,
    };
    let (name, arguments) = rest.split_at_checked(usize::from(*length))?;
    let thunk = ThunkId {
        name: text_of(name).ok()?.into(),
        version: u32::from(*version),
    };
    Some(Submitted::new(thunk, Value::new(arguments), keys))
}

fn stamp_of(rules: Rules) -> u8 {
    match rules {
        Rules::Bare | Rules::Level3 => 0,
        Rules::Level4 => STAMP_OF_4,
        Rules::Level5 => STAMP_OF_5,
        Rules::Level6 => STAMP_OF_6,
        Rules::Level7 => unreachable!("a record with these rules has the tagged encoding"),
    }
}

fn rules_of(first: u8) -> Rules {
    if first & STAMP_OF_6 == STAMP_OF_6 {
        Rules::Level6
    } else if first & STAMP_OF_5 == STAMP_OF_5 {
        Rules::Level5
    } else if first & STAMP_OF_4 != 0 {
        Rules::Level4
    } else {
        Rules::Level3
    }
}

/// Stands for the wrapper in a registry, because a node of 0.5.0 expects its peers to declare it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Declaration;

impl Thunk for Declaration {
    const NAME: &'static str = WRAPPER_NAME;
    const VERSION: u32 = 1;
    type Output = ();

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
        Err(Abort::Refused(format!("{} cannot be nested", Self::NAME)))
    }
}
