//! Recognises the format of an import's source.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rookery_import_ejabberd as ejabberd;
use rookery_import_prosody as prosody;
use rookery_import_sql::SqlSource;
use rookery_import_stream::{ReadError, Sink};

const HEAD_BYTES: u64 = 64 << 10;

pub(super) enum Source {
    EjabberdSql(SqlSource),
    EjabberdDump(PathBuf),
    ProsodySql(SqlSource),
    ProsodyFiles(PathBuf),
    Xep0227(PathBuf),
}

/// Adds a password to a URL that has none.
pub(super) fn with_password(source: &Path, password: Option<&str>) -> PathBuf {
    let text = source.to_string_lossy();
    let has_one = |rest: &str| {
        rest.contains("password=")
            || rest
                .split_once('@')
                .is_some_and(|(user, _)| user.contains(':'))
    };
    match text.split_once("://").zip(password) {
        Some(((_, rest), password)) if !has_one(rest) => {
            let separator = if rest.contains('?') { '&' } else { '?' };
            format!(
                "{text}{separator}password={}",
                utf8_percent_encode(password, NON_ALPHANUMERIC)
            )
            .into()
        }
        _ => source.to_owned(),
    }
}

impl Source {
    /// `path` may also be a URL.
    pub(super) fn open(path: &Path) -> Result<Self, ReadError> {
        let refused = |what: &str| Err(ReadError::Refused(format!("{} {what}", path.display())));
        match path.to_string_lossy().split_once("://") {
            Some(("postgres" | "postgresql", _)) => {}
            // The URL may have a password.
            Some(_) => {
                return Err(ReadError::Refused(
                    "only a PostgreSQL database can be read live; make a dump of any other"
                        .to_owned(),
                ));
            }
            None if path.is_dir() => {
                if prosody::is_directory(path) {
                    return Ok(Self::ProsodyFiles(path.to_owned()));
                }
                let database = path.join("prosody.sqlite");
                if database.is_file() {
                    return Self::open(&database);
                }
            }
            None if path.exists() && !path.is_file() => {
                return refused("is not a regular file; an import may read its source twice");
            }
            None => {
                let mut head = Vec::new();
                let read =
                    File::open(path).and_then(|it| it.take(HEAD_BYTES).read_to_end(&mut head));
                read.map_err(|error| ReadError::io(path.display(), &error))?;
                if ejabberd::is_dump(&head) {
                    return Ok(Self::EjabberdDump(path.to_owned()));
                }
            }
        }
        if rookery_xep0227::is_export(path) {
            return Ok(Self::Xep0227(path.to_owned()));
        }
        let sql = if path.is_dir() {
            None
        } else {
            SqlSource::open(path.as_os_str())?
        };
        match sql {
            Some(sql) if sql.has_table("prosody") => Ok(Self::ProsodySql(sql)),
            Some(sql) => Ok(Self::EjabberdSql(sql)),
            None => refused(
                "has no known format. Name a plain SQL dump, a postgres:// URL, Prosody's data directory or SQLite file, or \
                 XEP-0227 files. Only SQL dumps may be compressed. For ejabberd's Mnesia directory or backup, run `ejabberdctl dump FILE`",
            ),
        }
    }

    pub(super) fn format(&self) -> &'static str {
        match self {
            Self::EjabberdSql(_) | Self::EjabberdDump(_) => "ejabberd",
            Self::ProsodySql(_) | Self::ProsodyFiles(_) => "Prosody",
            Self::Xep0227(_) => "XEP-0227",
        }
    }

    /// Finds the uploads in their usual place beside the source at `path`.
    pub(super) fn uploads_beside(&self, path: &Path) -> Option<PathBuf> {
        let path = path.canonicalize().ok()?;
        let folder = if path.is_dir() { &path } else { path.parent()? };
        let usual = match self {
            Self::EjabberdSql(_) | Self::EjabberdDump(_) => folder.join("upload"),
            Self::ProsodySql(_) if folder.join("prosody.sqlite").is_file() => folder.to_owned(),
            Self::ProsodySql(_) => folder.join("data"),
            Self::ProsodyFiles(_) | Self::Xep0227(_) => return None,
        };
        usual.is_dir().then_some(usual)
    }

    /// Whether uploaded files are in a directory of their own.
    pub(super) fn has_separate_uploads(&self) -> bool {
        !matches!(self, Self::ProsodyFiles(_) | Self::Xep0227(_))
    }

    pub(super) fn read(
        &self,
        options: &ejabberd::Options,
        sink: &mut dyn Sink,
    ) -> Result<(), ReadError> {
        match self {
            Self::EjabberdSql(sql) => ejabberd::read_sql(sql, options, sink),
            Self::EjabberdDump(path) => ejabberd::read_dump(path, options, sink),
            Self::ProsodySql(sql) => prosody::read_sql(sql, options.uploads.as_deref(), sink),
            Self::ProsodyFiles(path) => prosody::read_directory(path, sink),
            Self::Xep0227(path) => rookery_xep0227::read(path, sink),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_url_without_a_password_gets_one() {
        for (source, added) in [
            ("postgres://u@h:1/d", "?password=a%26b"),
            ("postgres:///d?host=/run", "&password=a%26b"),
            ("postgres://u:own@h/d", ""),
            ("dump.sql", ""),
        ] {
            assert_eq!(
                with_password(source.as_ref(), Some("a&b")),
                Path::new(&format!("{source}{added}"))
            );
        }
    }
}
