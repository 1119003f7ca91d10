//! Questions about the state of a master at a command `Compare`.

use gfs_proto::id::LogIndex;
use gfs_proto::size::DELETIONS_MAX;
use gfs_proto::{Error, Result, pb};

use crate::{Member, Node};

impl Node {
    /// Asks a member, which may be this master itself.
    #[gfs_proto::boxed]
    pub async fn examine(
        &self,
        member: &Member,
        mut question: pb::ExamineRequest,
    ) -> Result<pb::ExamineReply> {
        question.cluster = self.cluster().to_string();
        question.master = member.id.raw();
        if member.id == self.id() {
            self.answer_examination(question).await
        } else {
            self.inner.network.examine(&member.address, question).await
        }
    }

    /// Answers `Checks.Examine`, once this master has applied the command.
    #[gfs_proto::boxed]
    pub async fn answer_examination(&self, question: pb::ExamineRequest) -> Result<pb::ExamineReply> {
        if question.master != self.id().raw() {
            return Err(Error::WrongServer { ours: self.id().raw(), theirs: question.master });
        }
        if question.replicas.len() > DELETIONS_MAX {
            return Err(Error::bad_argument(
                "the request asks this master to check too many replicas at once",
            ));
        }
        self.until_applied(LogIndex::from_raw(question.index)).await?;
        let store = self.inner.store.clone();
        self.inner.network.environment.workers.run(move || store.comparisons.examine(&question)).await?
    }
}
