//! Makes the directory of the buckets, the buckets that the values name, and a first key. It removes none of them.

use std::time::Duration;

use gfs_output::{ListedKey, NewKey};

use crate::error::Result;
use crate::gfs::Exit;
use crate::secrets;
use crate::topic::{Context, Topic};

const KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";

#[derive(Default)]
pub(crate) struct S3 {
    /// The directories that this leader has made.
    made: Vec<String>,
}

impl Topic for S3 {
    const NAME: &'static str = "S3";
    const PERIOD: Duration = Duration::from_secs(15);

    async fn tick(&mut self, context: &Context) -> Result<()> {
        let wanted = context.wanted().await?;
        let url: String = wanted.value("s3Url")?;
        if url.is_empty() {
            return Ok(());
        }
        let root: String = wanted.value("s3Root")?;
        let directories = directories(&root, &wanted.value::<String>("buckets")?);
        if directories != self.made {
            let words: Vec<_> =
                ["mkdir", "-p"].into_iter().chain(directories.iter().map(String::as_str)).collect();
            context.gfs.run(&words).await?;
            self.made = directories;
        }
        keep_key(context, &root, &url).await
    }
}

fn directories(root: &str, buckets: &str) -> Vec<String> {
    let buckets = buckets.split_whitespace().map(|bucket| format!("{}/{bucket}", root.trim_end_matches('/')));
    std::iter::once(root.to_owned()).chain(buckets).collect()
}

/// After a kill between its two steps, the cluster has a further key, whose secret nobody has seen.
async fn keep_key(context: &Context, root: &str, url: &str) -> Result<()> {
    let Context { client, release, gfs, .. } = context;
    let name = release.object("s3");
    let saved = secrets::read(client, release, &name).await?;
    let text = |key| Some(secrets::text(saved.as_ref()?, key)?.to_owned());
    let saved = text(KEY).zip(text(SECRET)).map(|(key, secret)| NewKey { key, secret });
    let listed = gfs.all::<ListedKey>(&["key", "list"]).await?;
    let works = |saved: &NewKey| {
        listed.iter().any(|one| one.key == saved.key && one.rights.iter().any(|right| right.path == root))
    };
    let NewKey { key, secret } = match saved.filter(works) {
        Some(saved) => saved,
        None => match gfs.one(&["key", "create", "--manage", root]).await {
            // Before 0.7.0, buckets had no settings to manage.
            Err(error) if error.exit() == Some(Exit::Usage) => {
                gfs.one(&["key", "create", "--write", root]).await?
            }
            made => made?,
        },
    };
    let data =
        [(KEY, key.as_str()), (SECRET, &secret), ("AWS_ENDPOINT_URL", url), ("AWS_REGION", "us-east-1")];
    if secrets::save(context, &name, "gateway", &data).await? {
        tracing::info!(secret = name, key, "saved a key for S3");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_directories_of_the_root() {
        assert_eq!(directories("/buckets", ""), ["/buckets"]);
        assert_eq!(directories("/", "a b"), ["/", "/a", "/b"]);
    }
}
