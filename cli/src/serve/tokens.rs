//! The file of the HTTP tokens, which a running node reads again at a signal.

use std::path::{Path, PathBuf};

use plimsoll_http::{InvalidTokens, Tokens};

use crate::signals::Hangup;

/// The tokens that all listeners share, and where they come from.
#[derive(Clone, Debug)]
pub(crate) struct TokenFile {
    path: PathBuf,
    pub(super) tokens: Tokens,
}

fn text_of(path: &Path) -> Result<String, String> {
    plimsoll::text::read(path).map_err(|error| format!("cannot be read: {error}"))
}

impl TokenFile {
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let tokens = text_of(path)?.parse::<Tokens>().map_err(|error| error.to_string())?;
        let path = path.to_owned();
        Ok(Self { path, tokens })
    }

    /// Reloads the tokens after each signal, for ever. An unusable file changes nothing.
    pub(super) async fn reload_at(&self, hangup: &mut Hangup) {
        let file = self.path.display();
        while hangup.recv().await.is_some() {
            let read = text_of(&self.path).and_then(|text| match text.parse() {
                // Otherwise the last token could not be removed.
                Err(InvalidTokens::None) => {
                    tracing::warn!(%file, "the file has no HTTP tokens, so all data requests are refused");
                    Ok(Tokens::default())
                }
                read => read.map_err(|error| error.to_string()),
            });
            match read {
                Ok(tokens) => {
                    self.tokens.replace(&tokens);
                    tracing::info!(%file, "reloaded the HTTP tokens");
                }
                Err(error) => {
                    tracing::error!(%file, error, "cannot reload the HTTP tokens; still using the previous ones")
                }
            }
        }
    }
}
