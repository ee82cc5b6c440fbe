//! The header as marks: reads of keys that never have a value.
//!
//! The mark of the build holds the content and the trust too. It sorts behind every other key, so
//! it is the last read. Each part of the placement has a mark of its own, with a tag and a group.

use std::sync::Arc;

use crate::groups::keys::{PREFIX, group_of};
use crate::groups::{Claim, Mode, Region};
use crate::id::{GroupId, NodeId};
use crate::key::Key;
use crate::record::trust::{ALL_BUT, NOBODY};
use crate::record::{Header, Placement, Trust};
use crate::thunk::build::{BUILD_BYTES, Build};
use crate::transaction::{Content, Footprint};

const BUILD: [u8; 3] = [0xff; 3];
/// What that mark holds if it names no build.
const NO_BUILD: Build = Build([0; BUILD_BYTES]);

const EVERYWHERE: u8 = b'e';
const HOME: u8 = b'h';
const CLAIM: u8 = b'k';
const LATE_RULES: u8 = b'm';
const OPEN: u8 = b'o';
const RUNNER: u8 = b'x';
const CHAIN: u8 = b'y';

/// The kinds of claims.
const PARTITION: u8 = b'p';
const TABLE: u8 = b't';

/// Whether a record in this encoding could not read `key`, because it would be taken for a mark.
pub(crate) fn is_mark(key: &Key) -> bool {
    let tag = key.as_bytes().strip_prefix(&PREFIX).and_then(<[u8]>::first);
    key.as_bytes().starts_with(&BUILD)
        || matches!(
            tag,
            Some(&(EVERYWHERE | HOME | CLAIM | LATE_RULES | OPEN | RUNNER | CHAIN))
        )
}

/// `footprint` with the marks that say what `header` does.
pub(super) fn add(footprint: Footprint, header: &Header) -> Footprint {
    let placement = &header.placement;
    let mut marked = footprint;
    if !placement.is_empty() {
        marked = marked.read_all(marks_of(placement));
    }
    assert!(
        header.content.is_some() || header.build.is_none(),
        "a record with a build has its content"
    );
    if let Some(content) = header.content {
        let build = header.build.unwrap_or(NO_BUILD);
        let trust = header.trust.to_bytes();
        let mark = Key::joined([&BUILD, &build.0, &content.bits().to_be_bytes(), &trust]);
        marked.reads.push(mark);
    }
    marked
}

fn marks_of(placement: &Placement) -> Vec<Key> {
    let mark = |tag: u8, group: GroupId, rest: &[u8]| Key::joined([&PREFIX, &[tag, group.number() as u8], rest]);
    let mut marks = Vec::with_capacity(placement.len());
    marks.extend(placement.home.map(|home| mark(HOME, home, &[])));
    marks.extend(placement.open_in.map(|group| mark(OPEN, group, &[])));
    if let Some(runner) = placement.runner {
        marks.push(mark(RUNNER, runner, &[]));
        if placement.is_chained {
            marks.push(mark(CHAIN, runner, &[]));
        }
    }
    if placement.is_everywhere {
        marks.push(mark(EVERYWHERE, GroupId::FIRST, &[]));
    }
    if let Some(count) = placement.late_rules {
        // The mark names the home, so that it changes no route.
        let home = placement.home.expect("a record that counts late rules names its home");
        marks.push(mark(LATE_RULES, home, &count.to_be_bytes()));
    }
    for Claim { group, mode, region } in &placement.claims {
        let rest = match region {
            Region::Partition(hash) => [&[mode_byte(*mode), PARTITION], &hash.to_be_bytes()[..]].concat(),
            Region::Prefix(prefix) => [&[mode_byte(*mode), TABLE], prefix.as_bytes()].concat(),
        };
        marks.push(mark(CLAIM, *group, &rest));
    }
    marks
}

/// Moves what the marks of `footprint` say into `header`.
pub(super) fn take(footprint: &mut Footprint, header: &mut Header) {
    if let Some((build, content, trust)) = footprint.reads.last().and_then(parse_build) {
        footprint.reads.pop();
        header.build = Some(build).filter(|build| *build != NO_BUILD);
        header.content = Some(content);
        header.trust = trust;
    }
    let Some(last) = footprint.reads.last().filter(|key| key.is_system()).cloned() else {
        return;
    };
    // A mark that says nothing new stays a key, which still makes its group take part.
    let placement: &mut Placement = &mut header.placement;
    footprint.reads.retain(|key| !note(key, placement));

    // Without a mark of its own, the home was the group of the last read, which may be a mark.
    let writes_system_key = footprint.writes.last().is_some_and(Key::is_system);
    if placement.home.is_none() && !placement.is_empty() && !writes_system_key {
        let home = group_of(&last).unwrap_or(GroupId::FIRST);
        let implied = placement.runner.or(placement.is_everywhere.then_some(GroupId::FIRST));
        if implied != Some(home) {
            placement.home = Some(home);
        }
    }
}

/// Notes in `placement` what `key` says, and returns whether it is such a mark. Marks come in
/// ascending order.
fn note(key: &Key, placement: &mut Placement) -> bool {
    let Some([tag, group, rest @ ..]) = key.as_bytes().strip_prefix(&PREFIX) else {
        return false;
    };
    let group = GroupId::new((*group).into());
    match (*tag, rest) {
        (EVERYWHERE, []) => placement.is_everywhere = true,
        (HOME, []) if placement.home.is_none() => placement.home = Some(group),
        (OPEN, []) if placement.open_in.is_none() => placement.open_in = Some(group),
        (RUNNER, []) if placement.runner.is_none() => placement.runner = Some(group),
        (CHAIN, []) if placement.runner == Some(group) => placement.is_chained = true,
        (LATE_RULES, &[a, b, c, d])
            if placement.late_rules.is_none() && placement.home.is_none_or(|home| home == group) =>
        {
            placement.late_rules = Some(u32::from_be_bytes([a, b, c, d]));
            placement.home = Some(group);
        }
        (CLAIM, _) => match parse_claim(group, rest) {
            Some(claim) => placement.claims.push(claim),
            None => return false,
        },
        _ => return false,
    }
    true
}

fn parse_claim(group: GroupId, bytes: &[u8]) -> Option<Claim> {
    let ([mode, kind], rest) = bytes.split_first_chunk()?;
    let modes = [Mode::Reads, Mode::Blind, Mode::Both];
    let mode = modes.into_iter().find(|known| mode_byte(*known) == *mode)?;
    let region = match *kind {
        PARTITION => Region::Partition(u64::from_be_bytes(rest.try_into().ok()?)),
        TABLE => Region::Prefix(Key::new(rest)),
        _ => return None,
    };
    Some(Claim { group, mode, region })
}

fn mode_byte(mode: Mode) -> u8 {
    match mode {
        Mode::Reads => 1,
        Mode::Blind => 2,
        Mode::Both => 3,
    }
}

fn parse_build(key: &Key) -> Option<(Build, Content, Trust)> {
    let (build, rest) = key.as_bytes().strip_prefix(&BUILD)?.split_first_chunk()?;
    let (content, rest) = rest.split_first_chunk()?;
    let trust = match rest {
        [] => Trust::All,
        [NOBODY, group] => Trust::Nobody(GroupId::new((*group).into())),
        [ALL_BUT, nodes @ ..] => {
            let (nodes, []) = nodes.as_chunks() else {
                return None;
            };
            let nodes = nodes.iter().map(|number| NodeId::new(u32::from_be_bytes(*number)));
            Trust::AllBut(Arc::new(nodes.collect()))
        }
        _ => return None,
    };
    Some((Build(*build), Content::from_bits(u32::from_be_bytes(*content)), trust))
}

/// At least the weight of the marks for `header`.
#[inline]
pub(super) fn weight(header: &Header) -> usize {
    const OF_BUILD: usize = 21;
    const OF_PART: usize = 17;
    let mut weight = match &header.trust {
        _ if header.content.is_none() => 0,
        Trust::All => OF_BUILD,
        Trust::AllBut(nodes) => OF_BUILD + 1 + size_of_val(&nodes[..]),
        Trust::Nobody(_) => OF_BUILD + 2,
    };
    weight += header.placement.len() * OF_PART;
    for claim in &header.placement.claims {
        weight += match &claim.region {
            Region::Partition(hash) => size_of_val(hash),
            Region::Prefix(prefix) => prefix.len(),
        };
    }
    weight
}
