//! The report of a run, to be read.

use std::fmt;

use crate::run::Report;

impl Report {
    /// Whether no promise was broken.
    pub fn is_passed(&self) -> bool {
        self.judgement.violations.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let judgement = &self.judgement;
        let faults = self.happened.iter().map(|(class, count)| {
            let planned = self.planned.get(class).copied().unwrap_or_default();
            format!("{} {count} of {planned}", class.name())
        });
        let faults: Vec<String> = faults.collect();
        writeln!(
            f,
            "faults    {}",
            if faults.is_empty() {
                "none".to_owned()
            } else {
                faults.join(", ")
            }
        )?;
        for tally in &judgement.tallies {
            writeln!(
                f,
                "clients   {}: {} committed, {} failed, {} unknown; {} reads answered, {} not",
                tally.workload, tally.committed, tally.failed, tally.unknown, tally.reads, tally.reads_failed
            )?;
        }
        writeln!(
            f,
            "longest   {:.1} s without a commit, from {:.1} s on; {:.0} s in all",
            judgement.longest_pause.as_secs_f64(),
            judgement.paused_at.as_secs_f64(),
            self.lasted.as_secs_f64()
        )?;
        writeln!(f, "passed    {}", judgement.passed.join(", "))?;
        for what in &judgement.undecided {
            writeln!(f, "undecided {what}")?;
        }
        for what in &judgement.violations {
            writeln!(f, "VIOLATION {what}")?;
        }
        Ok(())
    }
}
