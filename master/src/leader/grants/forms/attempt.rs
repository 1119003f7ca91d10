//! The grant driver's steps for chunks that have shards or get them. Shards never change, so they are not reconciled, and
//! have no active primary.

use std::collections::BTreeSet;

use futures::future::join_all;
use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;
use gfs_proto::{Error, fault, pb};
use gfs_state::{Chunk, CodedForm, Command, Form, PendingGrant, Point};

use super::decode::{DecodePurpose, decode_on_servers};
use super::named_shards::choose_shards;
use super::pieces::PieceOrders;
use super::{PlacedShard, ShardChange, WantedForm};
use crate::cluster::Reign;
use crate::leader::grants::driver::{AdoptedContent, EarlierAttempts, GrantDriver, Setback};
use crate::leader::grants::earlier_readers::EarlierReaders;
use crate::leader::grants::fence::wait_for_exclusions;
use crate::leader::grants::options::GrantOptions;

impl WantedForm {
    /// Whether the caller has just had this shard checked against its hash.
    fn has_verified(&self, shard: PlacedShard) -> bool {
        match self {
            Self::Present | Self::Replicas => false,
            Self::NewShards(coded) => coded.shards.contains(&shard),
            Self::ChangedShards(change) => change.added().any(|added| added == shard),
        }
    }
}

impl GrantDriver {
    /// An attempt for a chunk with replicas and without a pending grant, whose caller wants a certain form.
    pub(crate) async fn attempt_coding(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        options: &GrantOptions,
    ) -> Result<(), Setback> {
        if let WantedForm::NewShards(coded) = &options.form
            && coded.source == chunk.version
        {
            let form = Form::Shards { coded: CodedForm::clone(coded), taken_back: Vec::new() };
            self.prepare_form(chunk, form).await?;
            self.complete_pending_grant(reign, chunk.handle, options).await?;
        }
        // Otherwise another grant has come first. It may have given a lease, which must not be revoked for nothing.
        Ok(())
    }

    pub(crate) async fn attempt_coded_grant(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        coded: &CodedForm,
        options: &GrantOptions,
        past: &EarlierAttempts,
    ) -> Result<(), Setback> {
        let handle = chunk.handle;
        let wants_replicas = options.writer || options.form == WantedForm::Replicas;
        if wants_replicas && chunk.pending.is_none() {
            // Guard swept_with_old_view: keep this until the grant ends, because a running sweep may not see the grant yet.
            let _unfinished = self.forms.protect_pieces(handle);
            self.decode_and_prepare(reign, chunk, coded, options, &past.avoid).await?;
            return self.complete_pending_grant(reign, handle, options).await;
        }
        // A failed grant of replicas is replaced by one of the shards, too. They then serve readers again, whether or not
        // the next attempt to decode succeeds.
        if !self.can_resume(chunk, &GrantOptions::read_only(), past) {
            let unchanged = ShardChange::default();
            let change =
                if let WantedForm::ChangedShards(change) = &options.form { &**change } else { &unchanged };
            let failed = &past.failed_shards;
            let form = self
                .context
                .soft
                .with(|cluster, _, now| choose_shards(cluster, chunk, coded, change, failed, now))?;
            self.prepare_form(chunk, form).await?;
        }
        self.complete_pending_grant(reign, handle, options).await?;
        if wants_replicas && self.context.chunk(handle)?.coded().is_some() {
            return Err(Setback::Overtaken(Error::GrantPending { handle }));
        }
        Ok(())
    }

    /// Begins to turn a chunk back. The rest is an ordinary grant, in which all members have the content already.
    async fn decode_and_prepare(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        coded: &CodedForm,
        options: &GrantOptions,
        avoid: &BTreeSet<ServerId>,
    ) -> Result<(), Setback> {
        let purpose = if options.writer { DecodePurpose::Write } else { DecodePurpose::FullGoal };
        let orders = PieceOrders { context: &self.context, reign, chunk };
        let mut members = decode_on_servers(orders, coded, purpose, avoid).await?;
        fault::try_reach("grant::decoded").await?;
        let primary = members[0];
        members.sort();
        self.prepare_form(
            chunk,
            Form::Replicas { base: members.clone(), members, primary, writer: options.writer },
        )
        .await
    }

    async fn prepare_form(&self, chunk: &Chunk, form: Form) -> Result<(), Setback> {
        let handle = chunk.handle;
        self.commit_prepare(handle, Command::PrepareForm { handle, expected_version: chunk.version, form })
            .await
    }

    /// The steps of a pending grant of shards after its prepare.
    pub(crate) async fn complete_grant_of_shards(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        pending: &PendingGrant,
        readers: EarlierReaders,
        wanted: &WantedForm,
        denied_since: Moment,
    ) -> Result<(), Setback> {
        let Some(coded) = chunk.pending_coded() else {
            return Err(Error::internal(
                "a chunk is being converted to erasure coding, but no shards are recorded for it",
            )
            .into());
        };
        self.name_shards(reign, chunk, coded, readers, wanted).await?;
        fault::try_reach("grant::shards_named").await?;
        wait_for_exclusions(&self.context, reign, chunk, pending, denied_since).await;
        // As for replicas, only a grant that leaves out nothing and has refused the readers waits for a truncation.
        if chunk.coded() == Some(coded) && readers == EarlierReaders::Refused {
            self.gates.check_in_and_wait_if_frozen(chunk.handle, pending.version, coded.length).await;
        }
        // The content is the same as before, so the new version must not count as a write to the file.
        let source = Point { version: chunk.confirmed, serial: 0 };
        let sources = if chunk.history.restored_content.is_none() { vec![source] } else { Vec::new() };
        self.confirm_grant(chunk, pending, denied_since, AdoptedContent { sources, length: coded.length })
            .await
    }

    /// Each member checks the description of its shards, and stores the pending version.
    async fn name_shards(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        coded: &CodedForm,
        readers: EarlierReaders,
        wanted: &WantedForm,
    ) -> Result<(), Setback> {
        let current = if chunk.changes_form() {
            Vec::new()
        } else {
            self.context
                .soft
                .with(|cluster, _, now| cluster.servers.usable_shards(chunk, &BTreeSet::new(), now))
        };
        let servers = coded.servers();
        let shards_on =
            |server: ServerId| coded.shards.iter().copied().filter(move |shard| shard.1 == server);
        let new_shards_on = |server: ServerId| -> Vec<PlacedShard> {
            shards_on(server).filter(|shard| !current.contains(shard)).collect()
        };
        let replies = join_all(servers.iter().map(|&server| {
            let new = new_shards_on(server);
            let request = pb::NameShardsRequest {
                head: None,
                handle: chunk.handle.raw(),
                version: chunk.version.raw(),
                indexes: shards_on(server).map(|(index, _)| u32::from(index)).collect(),
                description_hash: coded.description.to_message(),
                // After a restore the shards may be all that is left, so one bad block must not keep a shard out.
                verify: chunk.history.restored_content.is_none()
                    && !new.iter().all(|shard| wanted.has_verified(*shard)),
                // A shard that is not current may have missed a grant that refused readers.
                keeps_readers: readers == EarlierReaders::Kept && new.is_empty(),
            };
            self.context.servers.name_shards(reign, server, request)
        }))
        .await;
        let mut failed = Vec::new();
        for (&server, reply) in servers.iter().zip(replies) {
            let Err(error) = reply else { continue };
            let error = self.suspect_if_unusable(server, error)?;
            tracing::debug!(handle = %chunk.handle, %server, %error, "shard failed in a grant");
            // A server's current shard gets another attempt without the new one.
            let new = new_shards_on(server);
            failed.extend(shards_on(server).filter(|shard| new.is_empty() || new.contains(shard)));
        }
        if failed.is_empty() { Ok(()) } else { Err(Setback::Shards(chunk.version, failed)) }
    }
}
