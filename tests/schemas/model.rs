//! Runs a history of deploys and events, and compares rows, index entries and jobs with a model.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::schedule::{FAILURES, JOBS};
use plimsoll::table::catalog::TABLES;
use plimsoll::thunk::{DeleteRange, Put, Registry};
use plimsoll_backup::Archive;
use plimsoll_core::table::own::OwnTable;
use plimsoll_core::table::range_of;
use plimsoll_core::thunk::administer::Administer;
use plimsoll_core::thunk::protected::is_protected;

use crate::changes::{Expect, Facts};
use crate::programs::{
    BY_TIME, BY_WIDE_TIME, Change, Extra, MIGRATING, Program, RUNS, Shape, listed, plan, save, trespass,
};
use crate::site::{Deployment, Site};
use crate::stepped::Stepped;

listed!(Event: Rollback Crash FailedBuild FailedMigration Restore Import RangeDeletion);
listed!(Past: BegunAtLevel3 FinishedAtLevel3 FailedAtLevel4 BegunAtLevel4 FinishedAtLevel4);

impl Past {
    /// The level at which the conversion began: that of 0.2.0 or of 0.3.0.
    pub(crate) fn level(self) -> u32 {
        match self {
            Self::BegunAtLevel3 | Self::FinishedAtLevel3 | Self::FailedAtLevel4 => 3,
            Self::BegunAtLevel4 | Self::FinishedAtLevel4 => 4,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct History {
    /// How far earlier releases have taken the change of the first step.
    pub(crate) past: Option<Past>,
    pub(crate) shape: Shape,
    pub(crate) deployment: Deployment,
    pub(crate) steps: Vec<(Change, Event)>,
}

struct Model {
    site: Site,
    running: Program,
    rows: BTreeMap<u64, Facts>,
    writes: u64,
    has_migrated: bool,
}

impl History {
    pub(crate) async fn run(&self) {
        let first = Program {
            shape: self.shape,
            change: Change::First,
            extra: Extra::Nothing,
        };
        let mut model = Model {
            site: Site::new(self.deployment),
            running: first,
            rows: BTreeMap::new(),
            writes: 0,
            has_migrated: false,
        };
        match self.past {
            Some(past) => model.inherit(past, self.steps[0].0).await,
            None => model.begin().await,
        }
        for (number, (change, event)) in (0..).zip(&self.steps) {
            model.site.database().submit(&plan(number)).await.unwrap();
            // Every change is one of the first type, and after some there is no way back to that.
            let is_final = model.running.change.expect() == Expect::OneWay || model.running.change == Change::Rescaled;
            let next = if is_final {
                model.running
            } else {
                Program {
                    change: *change,
                    ..first
                }
            };
            if !is_final && model.running != first {
                model.switch_to(first).await;
            }
            model.step(next, *event).await;
        }
        model.check_jobs(self.steps.len() as u64).await;
        model.site.close().await;
    }
}

impl Model {
    async fn begin(&mut self) {
        if self.site.deployment != Deployment::Upgraded {
            self.site.deploy(self.running).await.unwrap();
            return self.write(0..12).await;
        }
        // The thunk of level 3 writes the catalog and all rows as 0.2.0 does. That release could store
        // neither an address nor a hash map in a tagged enum.
        let registry = self.running.registry();
        let present = Vec::from_iter(registry.tables().map(|table| table.thunk()));
        let registry = registry.without(|thunk| present.contains(thunk));
        self.site.start(registry.clone()).await.unwrap();
        self.write((0..12).filter(self.is_of_level_3())).await;
        let thunk = OwnTable {
            table: registry.tables().next().unwrap(),
            build: 0,
            program: 0,
        }
        .former_thunk();
        let database = self.site.database();
        database
            .submit_encoded(database.next_id(), thunk, Default::default())
            .await
            .unwrap();
        self.site.ready().await.unwrap();
        self.site.start(self.running.registry()).await.unwrap();
        self.site.crash().await;
        self.switch_to(self.running).await;
        let is_written = self.is_of_level_3();
        self.write((0..12).filter(|id| !is_written(id))).await;
    }

    async fn inherit(&mut self, past: Past, change: Change) {
        let (mut earlier, next) = (Stepped::at(past.level()), Program { change, ..self.running });
        let [first, table] = [self.running, next].map(|program| program.items().definition(program.extra));
        earlier.deploy(&first).unwrap();
        earlier
            .call(&save(self.running, self.edit((0..12).filter(self.is_of_level_3()))))
            .unwrap();
        // Level 3 converts in its first batch, which the cost of this row ends halfway.
        let ballast = Table::<u64, ()>::new("items").key(5);
        if past == Past::BegunAtLevel3 {
            earlier.rows.insert(ballast.clone(), Value::new(vec![0; 1 << 20]));
        }
        earlier.declare(&table).unwrap();
        earlier.rows.remove(&ballast);
        // A change in an opaque type starts no build at level 3, so only writes convert its rows.
        let has_build = past.level() > 3 || next.shape == Shape::Plain;
        let is_begun = matches!(past, Past::BegunAtLevel3 | Past::BegunAtLevel4);
        match is_begun {
            true => assert_eq!(earlier.state(&table).building.is_some(), has_build),
            false => earlier.deploy(&table).unwrap(),
        }
        self.running = next;
        let written = (0..12)
            .filter(self.is_of_level_3())
            .filter(|id| id % 7 == 2 || !is_begun && !has_build);
        earlier.call(&save(next, self.edit(written))).unwrap();
        if past == Past::FailedAtLevel4 {
            earlier.level = 4;
            earlier.deploy(&table).unwrap_err();
        }
        self.site.start(Registry::with_builtins()).await.unwrap();
        earlier.load_into(self.site.database()).await;
        self.switch_to(next).await;
    }

    fn is_of_level_3(&self) -> impl Fn(&u64) -> bool + use<> {
        let shape = self.running.shape;
        move |id| shape != Shape::Tagged && *id != 5
    }

    async fn step(&mut self, next: Program, event: Event) {
        let before = self.running;
        let expect = match next.change.expect() {
            _ if next == before => Expect::TwoWay,
            // A later program may lack a field or a variant only if it is a rollback.
            Expect::TwoWay | Expect::OneWay
                if self.has_later_rows() && !matches!(next.change, Change::First | Change::Added) =>
            {
                Expect::Either
            }
            expect => expect,
        };
        let deployed = match event {
            Event::Restore | Event::Import => self.move_under(next, event).await,
            _ => {
                self.disturb(next, event).await;
                self.site.deploy(next).await
            }
        };
        if let Err(why) = deployed {
            assert!(
                matches!(expect, Expect::Either | Expect::Refused) && why.contains("items"),
                "{next:?} is refused: {why}"
            );
            return self.switch_to(before).await;
        }
        assert_ne!(expect, Expect::Refused, "{next:?} is accepted");
        self.running = next;
        self.check().await;
        self.write([1, 2, 5, 12]).await;
        match event {
            Event::Rollback if next.change.expect() == Expect::TwoWay || next.change == Change::Removed => {
                self.switch_to(before).await;
                self.write([2, 5, 13]).await;
                self.switch_to(next).await;
            }
            Event::Rollback => {
                // Rows that the earlier program can read are still those of the model.
                if self.site.deploy(before).await.is_ok() {
                    self.running = before;
                    self.check().await;
                }
                self.switch_to(next).await;
            }
            Event::FailedMigration if !self.has_migrated => self.migrate().await,
            _ => {}
        }
    }

    fn has_later_rows(&self) -> bool {
        self.rows.values().any(|facts| facts.is_gold)
    }

    async fn disturb(&mut self, next: Program, event: Event) {
        match event {
            Event::Crash => {
                let started = self.site.start(next.registry()).await;
                if started.is_ok() {
                    self.site.crash().await;
                }
            }
            Event::FailedBuild => {
                self.site
                    .deploy(Program {
                        extra: Extra::UniqueNames,
                        ..next
                    })
                    .await
                    .unwrap_err();
                self.switch_to(self.running).await;
            }
            Event::RangeDeletion => {
                let database = self.site.database();
                database
                    .submit(&Put {
                        entries: vec![("tmp/1".into(), "x".into()), ("~z".into(), "x".into())],
                    })
                    .await
                    .unwrap();
                database
                    .submit(&DeleteRange {
                        range: KeyRange::from(Key::from("p")),
                    })
                    .await
                    .unwrap();
                database.submit(&TABLES.deleting("items")).await.unwrap_err();
                database.submit(&trespass(TABLES.key("items"))).await.unwrap_err();
                let left = database.scan(KeyRange::from(Key::from("p")), 999).await.unwrap();
                assert!(!left.is_empty() && left.iter().all(|(key, _)| is_protected(key)));
            }
            _ => {}
        }
    }

    /// Moves all data into a new database that runs `next` already.
    async fn move_under(&mut self, next: Program, event: Event) -> Result<(), String> {
        let (mut new, directory) = (Site::new(self.site.deployment), tempfile::tempdir().unwrap());
        new.deploy(next).await.unwrap();
        let (from, to) = (self.site.database(), new.database());
        if event == Event::Restore {
            let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
            archive.backup(from).await.unwrap();
            archive.restore(to, None).await.unwrap();
        } else {
            let mut all = from.scan(KeyRange::from(Key::default()), 999).await.unwrap();
            let own = all
                .extract_if(.., |(key, _)| is_protected(key))
                .map(|(key, value)| (key, Some(value)))
                .collect();
            for entry in all {
                to.submit(&Administer::Load(vec![(entry.0, Some(entry.1))]))
                    .await
                    .unwrap();
            }
            to.submit(&Administer::Load(own)).await.unwrap();
        }
        std::mem::replace(&mut self.site, new).close().await;
        self.site.ready().await
    }

    async fn migrate(&mut self) {
        let plain = self.running;
        let migrating = |is_faulty| Program {
            extra: Extra::Migration { is_faulty },
            ..plain
        };
        self.site
            .database()
            .submit(&MIGRATING.putting((), &plain).unwrap())
            .await
            .unwrap();
        let failure = self.site.deploy(migrating(true)).await.unwrap_err();
        assert!(failure.contains("a bug"), "{failure}");
        // There is no way back once a batch has committed.
        if let Err(refusal) = self.site.deploy(plain).await {
            assert!(refusal.contains("keep it in the program"), "{refusal}");
        }
        self.site.deploy(migrating(false)).await.unwrap();
        self.rows.values_mut().for_each(|facts| facts.seconds += 1);
        self.has_migrated = true;
        self.check().await;
    }

    async fn switch_to(&mut self, program: Program) {
        assert_eq!(self.site.deploy(program).await, Ok(()), "{program:?}");
        self.running = program;
        self.check().await;
    }

    async fn write(&mut self, ids: impl IntoIterator<Item = u64>) {
        let rows = self.edit(ids);
        self.site.database().submit(&save(self.running, rows)).await.unwrap();
        self.check().await;
    }

    /// Changes these rows in the model, and returns them.
    fn edit(&mut self, ids: impl IntoIterator<Item = u64>) -> Vec<(u64, Facts)> {
        let mut rows = Vec::new();
        for id in ids {
            self.writes += 1;
            let facts = self.rows.entry(id).or_default();
            // Only rows in the middle are too large for a narrowed type.
            (facts.name, facts.seconds) = (
                format!("n{}", self.writes % 5),
                self.writes % 200 + if id == 6 { 300 } else { 1 },
            );
            match self.running.change {
                Change::Removed => {}
                Change::Added => (facts.city, facts.is_gold) = (Some(format!("c{}", self.writes)), true),
                _ => facts.level = Some(self.writes as u32),
            }
            rows.push((id, facts.clone()));
        }
        rows
    }

    /// Returns why a program cannot read the rows, and fails if it misreads one.
    async fn read_as(&self, program: Program) -> Result<(), String> {
        let stored = self.site.database().scan(range_of("items"), 99).await.unwrap();
        assert_eq!(stored.len(), self.rows.len());
        for ((key, value), facts) in stored.iter().zip(self.rows.values()) {
            let mut read = facts.clone();
            program.items().tell(key, value, &mut read)?;
            assert_eq!(read, *facts, "{key} under {program:?}");
        }
        Ok(())
    }

    async fn check(&self) {
        self.read_as(self.running).await.unwrap();
        if self.running.change == Change::First && self.has_later_rows() {
            self.read_as(Program {
                change: Change::Added,
                ..self.running
            })
            .await
            .unwrap();
        }
        let entry = |(id, facts): (&u64, &Facts)| match self.running.change {
            Change::Widened => BY_WIDE_TIME.key((facts.seconds, *id)),
            _ => BY_TIME.key((facts.seconds as u32, *id)),
        };
        let mut wanted: Vec<_> = self.rows.iter().map(entry).collect();
        wanted.sort();
        let entries = self
            .site
            .database()
            .scan(KeyRange::prefix("items.".into()), 99)
            .await
            .unwrap();
        assert_eq!(entries.into_iter().map(|(key, _)| key).collect::<Vec<_>>(), wanted);
    }

    async fn check_jobs(&mut self, planned: u64) {
        let database = self.site.database();
        database.submit(&RUNS.putting((), &Vec::new()).unwrap()).await.unwrap();
        let mut looks = 0..1_200;
        while let waiting @ [_, ..] = &database
            .rows(ReadMode::Strict, JOBS, Scan::forward(JOBS.all(), 99))
            .await
            .unwrap()[..]
        {
            database
                .submit(&Administer::Wake(waiting.iter().map(|(id, _)| *id).collect()))
                .await
                .unwrap();
            assert!(looks.next().is_some(), "these jobs never run: {waiting:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let mut runs = database.row(ReadMode::Strict, RUNS, ()).await.unwrap().unwrap();
        runs.sort_unstable();
        assert_eq!(
            runs,
            (0..planned)
                .flat_map(|number| [(number, 100), (number, 200)])
                .collect::<Vec<_>>()
        );
        assert_eq!(database.scan(FAILURES.all(), 1).await.unwrap(), []);
    }
}
