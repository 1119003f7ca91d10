//! The chunkservers by id. Each look at a replica looks up its server, so that must cost the same at any size.

use gfs_proto::id::ServerId;

use super::Server;

/// Sorted by id. Servers are never removed.
#[derive(Debug, Default)]
pub(crate) struct ServerTable {
    ids: Vec<ServerId>,
    servers: Vec<Server>,
    /// By the low bits of an id: where that server is, unless another one has the same bits.
    hints: Vec<usize>,
}

impl ServerTable {
    #[inline]
    fn hint_of(&self, id: ServerId) -> usize {
        usize::try_from(id.raw()).unwrap_or_default() & self.hints.len().saturating_sub(1)
    }

    #[inline]
    fn place_of(&self, id: &ServerId) -> Option<usize> {
        let hint = *self.hints.get(self.hint_of(*id))?;
        if self.ids[hint] == *id { Some(hint) } else { self.ids.binary_search(id).ok() }
    }

    /// Only for a server that is not in the table.
    pub(super) fn insert(&mut self, id: ServerId, server: Server) {
        let place = self.ids.partition_point(|other| *other < id);
        self.ids.insert(place, id);
        self.servers.insert(place, server);
        self.hints = vec![0; (4 * self.ids.len()).next_power_of_two()];
        for (place, id) in self.ids.iter().enumerate() {
            let hint = self.hint_of(*id);
            self.hints[hint] = place;
        }
    }

    #[inline]
    pub(crate) fn get(&self, id: &ServerId) -> Option<&Server> {
        self.place_of(id).map(|place| &self.servers[place])
    }
    #[inline]
    pub(super) fn get_mut(&mut self, id: &ServerId) -> Option<&mut Server> {
        self.place_of(id).map(|place| &mut self.servers[place])
    }

    pub(crate) fn len(&self) -> usize {
        self.ids.len()
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ServerId, &Server)> + Clone {
        self.ids.iter().zip(&self.servers)
    }
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&ServerId, &mut Server)> {
        self.ids.iter().zip(&mut self.servers)
    }
    pub(crate) fn values(&self) -> impl Iterator<Item = &Server> + Clone {
        self.servers.iter()
    }
    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Server> {
        self.servers.iter_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_whose_ids_end_alike_are_told_apart() {
        let (mut table, ids) = (ServerTable::default(), [(1 << 40) + 3, 3, 1, (1 << 20) + 3]);
        for raw in ids {
            assert!(table.get(&ServerId::from_raw(raw)).is_none());
            table.insert(ServerId::from_raw(raw), Server::default());
            table.get_mut(&ServerId::from_raw(raw)).unwrap().recent = raw;
        }
        assert_eq!(ids.map(|raw| table.get(&ServerId::from_raw(raw)).unwrap().recent), ids);
        assert!(table.iter().map(|(id, _)| id).is_sorted());
    }
}
