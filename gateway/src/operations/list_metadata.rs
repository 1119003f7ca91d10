//! MinIO's extension `metadata=true` of `ListObjectsV2`, which `mc find --tags` and `--metadata` use.

use futures::{StreamExt, TryStreamExt, stream};
use quick_xml::escape::escape;
use s3s::S3Result;

use crate::auth::request_context::{Gateway, RequestContext};
use crate::mapping::user_metadata::user_metadata;
use crate::policy::actions::Action;
use crate::s3s_fixes::responses::{ObjectElements, to_xml_safe};

/// Maximum number of concurrent lookups for one page.
const LOOKUPS: usize = 16;

impl Gateway {
    pub(super) async fn list_metadata(
        &self,
        context: &RequestContext,
        keys: Vec<String>,
    ) -> S3Result<ObjectElements> {
        let lookups = keys.into_iter().map(|key| self.metadata_as_xml(context, key));
        Ok(ObjectElements(stream::iter(lookups).buffered(LOOKUPS).try_collect().await?))
    }

    async fn metadata_as_xml(&self, context: &RequestContext, key: String) -> S3Result<String> {
        // Guard listed_metadata: the right to list shows neither metadata nor tags.
        let [shows_metadata, shows_tags] = [Action::GetObject, Action::GetObjectTagging]
            .map(|action| context.may_read_in_list(action, &key));
        let mut xml = String::new();
        if !shows_metadata && !shows_tags {
            return Ok(xml);
        }
        let address = self.store.root.address_of(&context.bucket, &key);
        let Some(object) = self.open_if_visible(&address).await? else { return Ok(xml) };
        if shows_metadata {
            let mut metadata = user_metadata(object.headers(), object.default_content_type());
            // The name of a header may have characters that the name of an element can't have.
            metadata.retain(|name, _| {
                name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
            });
            xml.push_str("<UserMetadata>");
            xml.extend(metadata.iter().map(|(name, value)| element(name, value)));
            xml.push_str("</UserMetadata>");
        }
        let tags = object.tags();
        if shows_tags && !tags.is_empty() {
            let pairs = tags
                .iter()
                .map(|(name, value)| format!("{}={}", urlencoding::encode(name), urlencoding::encode(value)));
            xml.push_str(&element("UserTags", &pairs.collect::<Vec<_>>().join("&")));
        }
        Ok(xml)
    }
}

fn element(name: &str, text: &str) -> String {
    format!("<{name}>{}</{name}>", escape(to_xml_safe(text)))
}
