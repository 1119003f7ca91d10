//! Connects to a cluster.

use std::path::PathBuf;
use std::time::Duration;

use gfs_transport::Environment;

use super::{Error, Gfs, Result, Token, impl_into_future, run_read};
use crate::connect::login::connect_and_log_in;
use crate::connect::tokens::TokenSource;
use crate::state::write_budget::BUDGET_BYTES_MIN;
use crate::values::client_options::{Durability, Options};

/// The addresses of one or more masters, `host:port` each. Made from a text with commas between them, or from a
/// list of texts. One address is enough: the client then learns the others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Masters(pub(super) Vec<String>);

impl Masters {
    fn new<T: AsRef<str>>(addresses: &[T]) -> Self {
        let addresses = addresses.iter().flat_map(|address| address.as_ref().split(','));
        let addresses = addresses.map(str::trim).filter(|address| !address.is_empty());
        Self(addresses.map(str::to_owned).collect())
    }
}

conversions! {
    into Masters:
    (addresses: &str) => Self::new(&[addresses]);
    (addresses: String) => Self::new(&[addresses]);
    (addresses: &String) => Self::new(&[addresses]);
    [T: AsRef<str>] (addresses: &[T]) => Self::new(addresses);
    [T: AsRef<str>, const N: usize] (addresses: &[T; N]) => Self::new(addresses);
    [T: AsRef<str>, const N: usize] (addresses: [T; N]) => Self::new(&addresses);
    [T: AsRef<str>] (addresses: &Vec<T>) => Self::new(addresses);
    [T: AsRef<str>] (addresses: Vec<T>) => Self::new(&addresses);
}

/// [`Gfs::connect`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Connect {
    masters: Masters,
    options: Options,
    write_buffer: Option<u64>,
    environment: Option<Environment>,
    tokens: Option<TokenSource>,
    acting_for: Option<String>,
}

impl Connect {
    setters! {
        /// How long a call tries without any progress before it fails; 30 seconds if not set. A transfer that keeps
        /// moving may take any time. With [`Duration::MAX`], calls wait until the cluster works again.
        pub fn patience(self, time: Duration) => self.options.patience = time;
        /// When writes are acknowledged: by default once every replica has the data on its disk.
        pub fn durability(self, durability: Durability) => self.options.durability = durability;
        /// How many MiB one stream may have in flight, from 1 to 64; 8 if not set.
        pub fn window(self, mebibytes: usize) => self.options.window = mebibytes;
        /// How many bytes all [writers](super::Writer) of the connection may keep in memory, at least 4 MiB; 128 MiB if not
        /// set. Near this limit, those that keep the most sync early, even if they are idle. At the limit, writes wait.
        pub fn write_buffer(self, bytes: u64) => self.write_buffer = Some(bytes);
        /// The address of this machine, without a port, as its chunkserver uses it. Replicas on this machine are
        /// read first. If it is not set, the client recognises the machine's IP addresses and host name.
        pub fn host(self, address: impl Into<String>) => self.options.host = Some(address.into());
        /// How old the answer to a lookup may be; zero if not set. With more, shadows and followers answer too, even
        /// while there is no leader. A client never sees a state that is older than one it has seen.
        pub fn max_staleness(self, age: Duration) => self.options.max_staleness = age;
        /// Logs in with this token instead of a saved one. If the cluster rotates its CA, this
        /// connection keeps working, but the program's token becomes outdated. Prefer [`Connect::token_file`], which
        /// is updated.
        pub fn token(self, token: Token) => self.tokens = Some(TokenSource::Given(token));
        /// Logs in with a token from this file instead of the usual ones.
        pub fn token_file(self, path: impl Into<PathBuf>) =>
            self.tokens = Some(TokenSource::File(path.into()));
        /// Makes all calls as this user. Needs the token of a gateway.
        pub fn acting_for(self, user: impl Into<String>) => self.acting_for = Some(user.into());
        /// Uses another network, clock and source of randomness than those of the machine, as simulations do. The
        /// machine's token files are not used then.
        pub fn environment(self, environment: &Environment) => self.environment = Some(environment.clone());
    }

    async fn run(self) -> Result<Gfs> {
        let Masters(addresses) = self.masters;
        if addresses.is_empty() {
            return Err(Error::invalid_input("the list of masters is empty: give at least one as host:port"));
        }
        if let Some((_, host)) = addresses.iter().find_map(|address| address.split_once("://")) {
            return Err(Error::invalid_input(format!(
                "the address of a master must not have a URL scheme: write {host:?}"
            )));
        }
        if let Some(bytes) = self.write_buffer.filter(|bytes| *bytes < BUDGET_BYTES_MIN) {
            return Err(Error::invalid_input(format!(
                "the option `write_buffer` is {bytes} bytes: it must be at least {BUDGET_BYTES_MIN}"
            )));
        }
        let tokens = self.tokens.unwrap_or_else(|| match self.environment {
            Some(_) => TokenSource::None,
            None => TokenSource::of_this_machine(),
        });
        let environment = self.environment.unwrap_or_else(Environment::real);
        let connecting = connect_and_log_in(&environment, &addresses, self.options, &tokens, self.acting_for);
        let core = run_read("", connecting).await?;
        if let Some(bytes) = self.write_buffer {
            core.write_budget.set_limit(bytes);
        }
        Ok(Gfs::new(core))
    }
}
impl_into_future!(Connect -> Gfs);

impl Gfs {
    /// Connects to a cluster through any of its masters.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use gfs_client::fs::{self, Gfs};
    /// # async fn demo() -> fs::Result<()> {
    /// let fs = Gfs::connect("10.0.0.1:7000,10.0.0.2:7000").patience(Duration::from_secs(5)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A secured cluster wants a token. The client takes it from the file that `GFS_TOKEN_FILE` names, or else from
    /// `~/.config/gfs/token` or `/etc/gfs/token`, where `gfs login` saves it.
    ///
    /// The connection belongs to the tokio runtime in which it is made, and can't be used after the end of that
    /// runtime. With `#[tokio::test]`, connect in each test.
    ///
    /// # Errors
    /// [`InvalidInput`](super::ErrorKind::InvalidInput) for a bad address or option,
    /// [`PermissionDenied`](super::ErrorKind::PermissionDenied) without a valid token for a secured cluster,
    /// [`Unavailable`](super::ErrorKind::Unavailable) if no master answers in time.
    pub fn connect(masters: impl Into<Masters>) -> Connect {
        Connect {
            masters: masters.into(),
            options: Options::default(),
            write_buffer: None,
            environment: None,
            tokens: None,
            acting_for: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::ErrorKind;

    #[test]
    fn masters_are_given_as_text_or_list() {
        let expected = Masters(vec!["a:1".into(), "b:2".into()]);
        assert_eq!(Masters::from("a:1, b:2,"), expected);
        assert_eq!(Masters::from("a:1,b:2".to_owned()), expected);
        assert_eq!(Masters::from(["a:1", "b:2"]), expected);
        assert_eq!(Masters::from(&["a:1".to_owned(), "b:2".to_owned()]), expected);
        assert_eq!(Masters::from(vec!["a:1,b:2"]), expected);
    }

    #[tokio::test]
    async fn bad_addresses_are_refused_at_once() {
        for (masters, hint) in [("", "at least one"), ("http://a:7000", "\"a:7000\""), ("a", "host:port")] {
            let refused = Gfs::connect(masters).await.unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::InvalidInput);
            assert!(refused.to_string().contains(hint), "{refused}");
        }
    }
}
