//! Chooses the objects that a restore needs, and verifies them before anything is written.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_engine::executor::KeyChange;

use crate::archive::{Archive, OBJECTS_AT_ONCE};
use crate::coverage::{Coverage, Covered, span_of};
use crate::error::BackupError;
use crate::part::Part;

impl Archive {
    /// Returns sound objects for a moment, and that moment. `interrupted` names the base and the
    /// moment of an interrupted restore, which is the default moment if this archive has that base.
    pub(crate) async fn plan(
        &self,
        interrupted: Option<&str>,
        asked: Option<Hlc>,
    ) -> Result<(Covered, Hlc), BackupError> {
        let mut coverage = Coverage::read(self).await?;
        let asked = asked.or_else(|| moment_of(&coverage.covered(), interrupted?));
        let (latest, mut verified, mut damage) = (coverage.latest(), BTreeSet::new(), None);
        loop {
            let covered = coverage.covered();
            let chosen = choose(&covered, asked).ok_or_else(|| BackupError::NotCovered {
                place: self.place(),
                at: asked,
                covered: covered.iter().map(|one| (one.from, one.upto())).collect(),
            });
            let (mut plan, at) = match chosen {
                Ok((plan, at)) => (plan.clone(), at),
                Err(error) => return Err(damage.unwrap_or(error)),
            };
            plan.changes.retain(|span| span.after < Timestamp::last_at(at));
            let error = match self.verify_plan(&plan, &mut verified).await {
                Ok(()) if asked.is_none() && at < latest => {
                    return Err(BackupError::Incomplete {
                        place: self.place(),
                        last: at,
                    });
                }
                Ok(()) => return Ok((plan, at)),
                Err(error) => error,
            };
            let BackupError::Damaged { object, .. } = &error else {
                return Err(error);
            };
            tracing::warn!(%error, "looking for a backup that does not need this object");
            coverage.forget(object);
            damage.get_or_insert(error);
        }
    }

    pub(crate) async fn covers(&self, at: Option<Hlc>) -> Result<bool, BackupError> {
        Ok(choose(&Coverage::read(self).await?.covered(), at).is_some())
    }

    /// The indexes have been read already.
    async fn verify_plan(&self, plan: &Covered, verified: &mut BTreeSet<String>) -> Result<(), BackupError> {
        let names = Vec::from_iter(
            plan.names()
                .filter(|name| !name.ends_with("/index") && !verified.contains(name)),
        );
        let read = |name: String| async move {
            match span_of(&name) {
                Some(_) => self.read::<Vec<KeyChange>>(&name).await.map(|_| name),
                None => self.read_with(&name, Part::decode).await.map(|_| name),
            }
        };
        let mut sound = futures_util::stream::iter(names).map(read).buffered(OBJECTS_AT_ONCE);
        while let Some(name) = sound.try_next().await? {
            verified.insert(name);
        }
        Ok(())
    }
}

/// Chooses the base for a moment; the newest one, if several are possible.
fn choose(covered: &[Covered], at: Option<Hlc>) -> Option<(&Covered, Hlc)> {
    let serves = |one: &&Covered| at.is_none_or(|at| one.from <= at && at <= one.upto());
    let found = covered.iter().filter(serves).max_by_key(|one| (one.upto(), one.from))?;
    Some((found, at.unwrap_or(found.upto())))
}

/// The moment of an interrupted restore, if it was reading one of these backups.
fn moment_of(covered: &[Covered], interrupted: &str) -> Option<Hlc> {
    let (base, moment) = interrupted.split_once(' ')?;
    let at = moment.parse::<Hlc>().ok()?;
    let serves = |one: &Covered| one.bases[0].begun.to_string() == base && one.from <= at && at <= one.upto();
    covered.iter().any(serves).then_some(at)
}
