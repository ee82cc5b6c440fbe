//! Round trips from a user's own file, in the form of the tables in `sim/data`.
//!
//! The first line names the regions, after one cell that is ignored. Each further line has a region
//! and its round trips to them, in milliseconds. An empty cell says nothing.

use std::path::Path;

use super::WorldConfig;
use crate::delays::{GivenDelays, between};

/// Moves the delays of `delays_file`, which is relative to `folder`, into `rtt_ms`. So the scenario
/// needs the file no more. What `rtt_ms` has already takes precedence.
pub(super) fn include(world: &mut WorldConfig, folder: &Path) -> Result<(), String> {
    let Some(path) = world.delays_file.take().map(|file| folder.join(file)) else {
        return Ok(());
    };
    let name = path.display();
    let text = std::fs::read_to_string(&path).map_err(|error| format!("{name} cannot be read: {error}"))?;
    let matrix = parse(&text).map_err(|(line, why)| format!("{name}:{line}: {why}"))?;
    let given = world.rtt_ms.clone();
    for from in &world.regions {
        let open = world
            .regions
            .iter()
            .filter(|to| between(&given, None, from, to).is_none());
        for to in open {
            if let Some(rtt_ms) = between(&matrix, None, from, to) {
                world.rtt_ms.entry(from.clone()).or_default().insert(to.clone(), rtt_ms);
            } else if from != to && world.delays.is_none() {
                return Err(format!(
                    "{name} has no round trip between {from} and {to}: add it there"
                ));
            }
        }
    }
    Ok(())
}

/// The error has the line, from 1, and what is wrong there.
fn parse(text: &str) -> Result<GivenDelays, (usize, String)> {
    let mut lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
    let (first, head) = lines
        .next()
        .map_or((1, Vec::new()), |(number, line)| (number, cells(line)));
    if head.len() < 2 {
        return Err((
            first,
            "the first line must list the regions, separated by commas, as in from,west,east".to_owned(),
        ));
    }
    if let Some(twice) = (2..head.len()).find(|column| head[1..*column].contains(&head[*column])) {
        return Err((first, format!("{} has two columns: keep one", head[twice])));
    }
    let mut matrix = GivenDelays::new();
    for (number, line) in lines {
        let row = cells(line);
        if row.len() != head.len() {
            return Err((
                number,
                format!(
                    "this line has {} cells, but the first line has {}",
                    row.len(),
                    head.len()
                ),
            ));
        }
        let filled = head.iter().zip(&row).skip(1).filter(|(_, cell)| !cell.is_empty());
        let delays = filled.map(|(to, cell)| match cell.parse::<f64>() {
            Ok(rtt_ms) if rtt_ms.is_finite() && rtt_ms >= 0.0 => Ok(((*to).to_owned(), rtt_ms)),
            _ => Err((
                number,
                format!("`{cell}` is not a valid round-trip time to {to}; write milliseconds, as in 70.5"),
            )),
        });
        if matrix
            .insert(row[0].to_owned(), delays.collect::<Result<_, _>>()?)
            .is_some()
        {
            return Err((number, format!("{} has two lines: keep one", row[0])));
        }
    }
    Ok(matrix)
}

fn cells(line: &str) -> Vec<&str> {
    line.split(',').map(|cell| cell.trim().trim_matches('"')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundled_table_is_such_a_file() {
        let matrix = parse(include_str!("../../data/rtt-aws.csv")).unwrap();
        assert_eq!((matrix.len(), matrix["us-east-1"]["eu-west-1"]), (19, 70.5));
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        for (text, line, part) in [
            ("", 1, "must list the regions"),
            ("from;a;b", 1, "separated by commas"),
            (",a,a", 1, "a has two columns"),
            (",a,b\n\na,1", 3, "2 cells, but the first line has 3"),
            (",a,b\na,1,20ms", 2, "`20ms` is not a valid round-trip time to b"),
            (",a,b\na,-1,2", 2, "`-1` is not a valid round-trip time"),
            (",a,b\na,1,2\na,1,2", 3, "a has two lines"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.0 == line && error.1.contains(part), "{text}: {error:?}");
        }
    }
}
