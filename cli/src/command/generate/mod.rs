//! `generate`: the types of the program's functions and tables, for clients in other languages.

mod conversions;
mod names;
mod python;
mod typescript;

use clap::{Args, ValueEnum};
use plimsoll::thunk::{RESERVED_PREFIX, Registry};
use plimsoll::transaction::ThunkId;
use plimsoll_core::thunk::interface::Interface;
use serde_json::json;

use super::{Answer, Failure, say};
use conversions::Conversions;

const ABOUT: &str = "\
It describes what this executable has registered, and needs no cluster:
  shop generate typescript > api.ts
  shop generate python > api.py

Exit status:
  0  the source was printed
  1  a type is only partly known, or the program has registered nothing
  2  invalid arguments";

/// Print a typed client for the program's thunks, queries and tables.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct GenerateArguments {
    /// The client's language.
    language: Language,
    /// Leave the parts whose types are not known unchecked, instead of failing.
    #[arg(long)]
    allow_unknown: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Language {
    Typescript,
    Python,
}

pub(crate) fn run(arguments: &GenerateArguments, registry: &Registry) -> Result<Answer, Failure> {
    let of_bench = plimsoll_workload::registry();
    let is_own = |id: &ThunkId| !id.name.starts_with(RESERVED_PREFIX) && !of_bench.contains(id);
    let interface = Interface::converted(registry, &is_own, &names::RESERVED);
    if interface.thunks.is_empty() && interface.queries.is_empty() && interface.tables.is_empty() {
        return Err(Failure::Failed(
            "this executable has no thunks, queries or tables of its own; run `generate` with the program that \
             passes yours to `plimsoll_cli::main_with`"
                .to_owned(),
        ));
    }
    if !interface.gaps.is_empty() && !arguments.allow_unknown {
        return Err(Failure::Failed(format!(
            "these types are only partly known:\n  {}\nUse plain structs and enums there, or give --allow-unknown.",
            interface.gaps.join("\n  ")
        )));
    }
    for clash in &interface.clashes {
        say(format_args!("warning: {clash}; rename one of them"));
    }
    let conversions = Conversions::of(&interface);
    let source = match arguments.language {
        Language::Typescript => typescript::source(&interface, conversions.as_ref()),
        Language::Python => python::source(&interface, conversions.as_ref()),
    };
    Ok(Answer::new(&source, json!({ "source": source })))
}
