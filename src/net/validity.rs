//! From when to when a certificate is valid, and how to write a day.

use std::time::Duration;

use rustls_pki_types::{CertificateDer, UnixTime};
use time::{Date, UtcDateTime};
use webpki::{EndEntityCert, Error, KeyUsage};

const SECONDS_PER_DAY: u64 = 86_400;

/// From when to when a certificate is valid, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Its first second.
    pub begins_unix_s: u64,
    /// Its last second.
    pub ends_unix_s: u64,
}

impl Validity {
    /// Reads the validity of a certificate. Returns an error, in words, if it is no certificate.
    pub(super) fn read(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let parsed = EndEntityCert::try_from(certificate).map_err(|error| format!("it cannot be read: {error}"))?;
        // The parser reports the dates only if it is asked about a moment outside them. It checks
        // them before anything else.
        let judged_at = |seconds| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            parsed
                .verify_for_usage(&[], &[], &[], time, KeyUsage::client_auth(), None, None)
                .err()
        };
        let begins_unix_s = match judged_at(0) {
            Some(Error::CertNotValidYet { not_before, .. }) => not_before.as_secs(),
            _ => 0,
        };
        match judged_at(u64::MAX) {
            Some(Error::CertExpired { not_after, .. }) => Ok(Self {
                begins_unix_s,
                ends_unix_s: not_after.as_secs(),
            }),
            other => Err(format!("it has no valid expiry date: {other:?}")),
        }
    }

    /// The last day on which it is valid, in UTC, as in `2027-03-17`.
    pub fn last_day(&self) -> String {
        day(self.ends_unix_s)
    }

    /// The number of days until it expires, by this machine's clock; zero once it has expired.
    pub fn days_left(&self) -> u64 {
        let left_s = self.ends_unix_s.saturating_sub(UnixTime::now().as_secs());
        left_s.div_ceil(SECONDS_PER_DAY)
    }

    /// Whether it has expired, by this machine's clock.
    pub fn has_ended(&self) -> bool {
        self.ends_unix_s < UnixTime::now().as_secs()
    }
}

/// The day of a moment in UTC, as in `2027-03-17`.
pub(super) fn day(unix_s: u64) -> String {
    // The last date is in the year 9999, like that of a certificate.
    let seconds = i64::try_from(unix_s).unwrap_or(i64::MAX);
    let date = UtcDateTime::from_unix_timestamp(seconds).map_or(Date::MAX, UtcDateTime::date);
    date.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_those_of_the_calendar() {
        for (unix_s, expected) in [
            (0, "1970-01-01"),
            (951_782_399, "2000-02-28"),
            (951_782_400, "2000-02-29"),
            (951_868_800, "2000-03-01"),
            (1_798_761_599, "2026-12-31"),
            (1_798_761_600, "2027-01-01"),
            (4_107_542_400, "2100-03-01"),
            (u64::MAX, "9999-12-31"),
        ] {
            assert_eq!(day(unix_s), expected);
        }
    }
}
