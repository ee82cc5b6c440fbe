//! The file of the HTTP tokens, which a running node reads again at a signal.

use std::path::{Path, PathBuf};

use plimsoll_http::{InvalidTokens, Tokens};

use super::reload::{check_not_spent, without_blocking};
use crate::signals::Hangup;

/// The tokens that all listeners share, and where they come from.
#[derive(Clone, Debug)]
pub(crate) struct TokenFile {
    path: PathBuf,
    pub(super) tokens: Tokens,
    /// Whether the file had no tokens when this was read from it.
    was_empty: bool,
}

impl TokenFile {
    /// A file without tokens is valid, because otherwise the last one could not be revoked.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let text = plimsoll::internal::text::read(path).map_err(|error| format!("cannot be read: {error}"))?;
        check_not_spent(path, text.as_bytes())?;
        let tokens = match text.parse::<Tokens>() {
            Err(InvalidTokens::None) => None,
            parsed => Some(parsed.map_err(|error| error.to_string())?),
        };
        Ok(Self {
            path: path.to_owned(),
            was_empty: tokens.is_none(),
            tokens: tokens.unwrap_or_default(),
        })
    }

    pub(super) fn warn_if_empty(&self) {
        if self.was_empty {
            let file = self.path.display();
            tracing::warn!(%file, "the file has no HTTP tokens, so all data requests are refused");
        }
    }

    /// Reloads the tokens after each signal, for ever. An unusable file changes nothing.
    pub(super) async fn reload_at(&self, hangup: &mut Hangup) {
        let file = self.path.display();
        while hangup.recv().await.is_some() {
            match without_blocking(&self.path, std::slice::from_ref(&self.path), Self::read).await {
                Ok(read) => {
                    read.warn_if_empty();
                    self.tokens.replace(&read.tokens);
                    tracing::info!(%file, "reloaded the HTTP tokens");
                }
                Err(error) => {
                    tracing::error!(%file, error, "cannot reload the HTTP tokens; still using the previous ones")
                }
            }
        }
    }
}
