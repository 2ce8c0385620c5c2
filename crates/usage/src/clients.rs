//! The figures (request counters) of clients: one set for each open connection, and one for all closed connections of
//! an IP address.
//!
//! - `Work` is the amounts that one request adds to the counters, and `Counters` is a sum of such amounts.
//! - `Figures` are `Counters` together with the client, the prefix and the user of most of the counted requests. These
//!   three are stored as *ids*, which are 32-bit hashes of their names.
//! - The *load* is the estimated cost of the counted work. Its unit is a put of a small value.
//!
//! A request usually has the same prefix and user as the one before on the same connection. So a connection collects
//! the figures of such requests, and adds them to the tables of prefixes and users when a request differs, or when
//! the figures are read. This reduces lock and cache-line contention on these tables.
//!
//! But some clients use a different prefix each time. So the first request after a change of the prefix is added to the
//! table of prefixes at once, which is cheaper than collecting the figures of a single request.

use crate::figures::{Counter, Counters, Figures, Ids, Work};
use crate::leases::RecentLeases;
use crate::table::{Loads, Row, ShardLimits, Table, hash_name, id};
use crate::tables::Tables;
use api::quoratepb::LeaseClient;
use foldhash::fast::RandomState;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

limits::limit! {
    /// Maximum number of IP addresses that have their own figures for closed connections. With more addresses, the
    /// figures of those with the least load are merged into one row.
    pub(crate) const CLOSED_CLIENTS_MAX: usize = 896, random_min 2;
}

/// A handle for the figures of one open connection. A host with several connections has one `Client` for each.
/// Dropping the handle records that the connection is closed.
#[derive(Debug)]
pub struct Client {
    pub(crate) clients: Arc<Clients>,
    /// The key of the connection in `Connections::open`.
    number: u64,
    connection: Arc<Connection>,
}

impl Client {
    /// Adds a new connection to `clients`, and returns its handle.
    pub(crate) fn new(
        clients: &Arc<Clients>,
        address: Option<SocketAddr>,
        common_name: &str,
    ) -> Self {
        let connection = Arc::new(Connection::new(address, common_name, &clients.hasher));
        let mut connections = clients.connections();
        let number = connections.next;
        connections.next += 1;
        connections.open.insert(number, Arc::clone(&connection));
        Self { clients: Arc::clone(clients), number, connection }
    }

    /// Records that `user` has granted or renewed a lease on this connection. Needs no lock and no allocation.
    #[inline]
    pub fn record_lease(&self, lease: i64, user: &str) {
        self.connection.leases.record(lease, user_id(&self.clients.hasher, user));
    }

    /// Counts the renewal of a lease as a read. Without a user, this needs no lock.
    #[inline]
    pub fn count_renewal(&self, user: &str) {
        if user.is_empty() {
            self.connection.renewals.fetch_add(1, Ordering::Relaxed);
        } else {
            self.count(user, RENEWALS, [(Counter::Reads, 1)]);
        }
    }

    /// Counts `work` for this connection, for `user` and for the key prefix. `user` is empty if there is none.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "the counters must be constants of the caller")]
    pub(crate) fn count<const N: usize>(&self, user: &str, prefix: &[u8], work: Work<N>) {
        self.connection.count(&self.clients, user, prefix, work);
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.clients.close(self.number);
    }
}

#[derive(Debug)]
struct Connection {
    /// The id of the client's host: a hash of the address without the port. All connections of a host have this id.
    id: u32,
    /// `None` for a client on this machine that does not use the network.
    address: Option<SocketAddr>,
    state: Mutex<State>,
    leases: RecentLeases,
    /// Renewals without a user that `state` does not contain yet.
    renewals: AtomicU64,
}

/// The figures of a connection.
#[derive(Debug, Default)]
struct State {
    /// The user of the last request.
    user: String,
    /// The name in the client's certificate, or empty.
    common_name: Box<str>,
    /// The id of [`State::user_name`].
    user_id: u32,
    /// The hash of the prefix of the last request.
    prefix_hash: u64,
    /// Whether `repeated` is collecting work, because successive requests had this prefix.
    is_repeated: bool,
    /// The prefix itself. Only valid while `is_repeated` is true.
    prefix_name: Vec<u8>,
    /// The work of the requests that have repeated this prefix. No other figures contain it yet.
    repeated: Counters,
    /// Figures of `user` that are in the table of prefixes, but not yet in `recent` or in the table of users.
    pending: Figures,
    /// The figures of the current period, which started with the last call of `Clients::start_period`.
    recent: Figures,
    /// The figures of all earlier periods.
    older: Figures,
}

/// The prefix for which renewals count. Prefixes of keys end with a slash.
const RENEWALS: &[u8] = b"(LeaseKeepAlive)";

/// The name of clients that do not use the network.
const LOCAL: &str = "local";

impl Connection {
    fn new(address: Option<SocketAddr>, common_name: &str, hasher: &RandomState) -> Self {
        let canonical =
            |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
        let (leases, renewals) = Default::default();
        let state = Mutex::new(State {
            common_name: common_name.into(),
            user_id: user_id(hasher, common_name),
            ..State::default()
        });
        let mut connection =
            Self { id: 0, address: address.map(canonical), state, leases, renewals };
        connection.id = id(hash_name(hasher, &connection.host()));
        connection
    }

    #[inline(always)]
    #[allow(clippy::inline_always, reason = "the counters must be constants of the caller")]
    fn count<const N: usize>(&self, clients: &Clients, user: &str, prefix: &[u8], work: Work<N>) {
        let hash = hash_name(&clients.hasher, prefix);
        let state = &mut *self.state();
        // Equivalent to `state.user != user`, but compares no bytes if `user` is empty, as without authentication.
        if state.user.len() != user.len() || (!user.is_empty() && *state.user != *user) {
            state.change_user(user, self.id, clients);
        }
        if state.prefix_hash == hash {
            if !state.is_repeated {
                state.start_repetition(prefix);
            }
            return state.repeated.add(work);
        }
        if state.is_repeated {
            state.flush_repeated(self.id, &clients.tables);
        }
        state.prefix_hash = hash;
        let ids = state.ids(self.id);
        // The prefix has changed. The table of prefixes gets the work now; the client and the user get it later.
        // The "sender" is the client and the user, which are the same for all requests in `pending`.
        state.pending.count_for_sender(work, ids.prefix);
        clients.tables.prefixes.count_in_prefix(hash, prefix, work, ids);
    }

    /// Adds all collected work to the tables.
    fn flush(&self, clients: &Clients) {
        let renewals = self.renewals.swap(0, Ordering::Relaxed);
        if renewals > 0 {
            self.count(clients, "", RENEWALS, [(Counter::Reads, renewals)]);
        }
        self.state().flush_all(self.id, clients);
    }

    /// Returns the address without the port.
    fn host(&self) -> Box<[u8]> {
        let host = |address: SocketAddr| address.ip().to_string();
        self.address.map_or_else(|| LOCAL.to_owned(), host).into_bytes().into()
    }

    /// Returns the address with the port.
    fn name(&self) -> Box<[u8]> {
        let name = |address: SocketAddr| address.to_string();
        self.address.map_or_else(|| LOCAL.to_owned(), name).into_bytes().into()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the figures of the connection as a row with this name. Excludes `State::pending` and `State::repeated`.
    fn row(&self, name: Box<[u8]>) -> Row {
        let state = self.state();
        let (recent, older) = (state.recent.clone(), state.older.clone());
        Row { name, recent, older }
    }
}

impl State {
    /// Returns the name for which the last request counts in the table of users.
    fn user_name(&self) -> &str {
        if self.user.is_empty() { &self.common_name } else { &self.user }
    }

    /// Returns the ids of the last request. `client` is the id of the client.
    #[inline]
    fn ids(&self, client: u32) -> Ids {
        Ids { client, prefix: id(self.prefix_hash), user: self.user_id }
    }

    /// Starts to collect the work of requests with the prefix of the last request.
    #[cold]
    fn start_repetition(&mut self, prefix: &[u8]) {
        self.is_repeated = true;
        self.prefix_name.clear();
        self.prefix_name.extend_from_slice(prefix);
    }

    /// Moves the work in `repeated` to `pending` and to the table of prefixes.
    #[cold]
    fn flush_repeated(&mut self, client: u32, tables: &Tables) {
        self.is_repeated = false;
        let figures = Figures::new(std::mem::take(&mut self.repeated), self.ids(client));
        self.pending.merge(&figures);
        tables.prefixes.add(self.prefix_hash, &self.prefix_name, &figures);
    }

    /// Moves all collected work, `repeated` and `pending`, to `recent` and to the tables of prefixes and users.
    fn flush_all(&mut self, client: u32, clients: &Clients) {
        if self.is_repeated {
            self.flush_repeated(client, &clients.tables);
        }
        let mut figures = std::mem::take(&mut self.pending);
        // Attribute all requests in `figures` to this client and user.
        figures.set_sender(client, self.user_id);
        self.recent.merge(&figures);
        let name = self.user_name().as_bytes();
        if !name.is_empty() && !figures.is_empty() {
            clients.tables.users.add(hash_name(&clients.hasher, name), name, &figures);
        }
    }

    /// Starts to collect the figures of another user.
    #[cold]
    fn change_user(&mut self, user: &str, client: u32, clients: &Clients) {
        self.flush_all(client, clients);
        self.user.clear();
        self.user.push_str(user);
        self.user_id = user_id(&clients.hasher, self.user_name());
    }
}

/// Returns the id of a user; 0 if there is none.
#[inline]
fn user_id(hasher: &RandomState, user: &str) -> u32 {
    if user.is_empty() { 0 } else { id(hash_name(hasher, user.as_bytes())) }
}

/// All clients, with the tables to which they add their figures.
#[derive(Debug)]
pub(crate) struct Clients {
    pub tables: Tables,
    connections: Mutex<Connections>,
    /// The figures of closed connections by the address without the port. The row without a name has the work of
    /// unknown clients, and that of addresses that were evicted because the table was full.
    closed: Table<1>,
    hasher: RandomState,
}

#[derive(Debug, Default)]
struct Connections {
    open: BTreeMap<u64, Arc<Connection>>,
    /// The number of the next connection.
    next: u64,
}

impl Default for Clients {
    fn default() -> Self {
        let hasher = RandomState::default();
        let limits = ShardLimits { rows: CLOSED_CLIENTS_MAX.get(), name_bytes: usize::MAX };
        let closed = Table::new(limits, |_| b"", hasher.clone());
        Self { tables: Tables::new(&hasher), connections: Mutex::default(), closed, hasher }
    }
}

impl Clients {
    /// Removes an open connection, and adds its figures to those of its address in `closed`.
    fn close(&self, number: u64) {
        let mut connections = self.connections();
        let connection = connections.open.remove(&number).expect("a connection is closed once");
        connection.flush(self);
        let row = connection.row(connection.host());
        if !row.recent.is_empty() || !row.older.is_empty() {
            self.closed.merge(row);
        }
    }

    /// Counts work of a client without a known connection.
    #[cold]
    pub(crate) fn count_unknown(&self, user: &str, prefix: &[u8], counters: Counters) {
        let hash = hash_name(&self.hasher, prefix);
        let ids = Ids { client: 0, prefix: id(hash), user: user_id(&self.hasher, user) };
        let figures = Figures::new(counters, ids);
        self.tables.prefixes.add(hash, prefix, &figures);
        if !user.is_empty() {
            let name = user.as_bytes();
            self.tables.users.add(hash_name(&self.hasher, name), name, &figures);
        }
        self.closed.add(hash_name(&self.hasher, b""), b"", &figures);
    }

    /// Adds the figures that the connections have collected to the tables.
    pub(crate) fn flush_pending(&self) {
        for connection in self.connections().open.values() {
            connection.flush(self);
        }
    }

    /// Starts a new period: moves the `recent` figures of all connections and rows to their `older` figures.
    pub(crate) fn start_period(&self) {
        self.flush_pending();
        self.tables.start_period();
        for connection in self.connections().open.values() {
            let state = &mut *connection.state();
            state.older.merge(&std::mem::take(&mut state.recent));
        }
        self.closed.start_period();
    }

    /// Passes the rows of all open and closed connections to `visit`. A row of `closed` that was evicted and
    /// created again undercounts its load. Returns an upper bound for that undercount, in the current period and before
    /// it.
    pub(crate) fn visit(&self, mut visit: impl FnMut(&Row)) -> Loads {
        let connections = self.connections();
        connections.open.values().for_each(|open| visit(&open.row(open.name())));
        self.closed.visit(|_, row| visit(row))
    }

    /// Passes the ids of all clients to `visit`, with their addresses without ports.
    pub(crate) fn visit_ids(&self, mut visit: impl FnMut(u32, &[u8])) {
        let connections = self.connections();
        connections.open.values().for_each(|open| visit(open.id, &open.host()));
        self.closed.visit(|hash, row| visit(id(hash), &row.name));
    }

    /// Implements [`crate::Usage::lease_clients`].
    pub(crate) fn lease_clients<'a>(
        &self,
        leases: &[i64],
        users: impl Iterator<Item = &'a str>,
        limit: usize,
    ) -> Vec<LeaseClient> {
        let leases: HashSet<i64> = leases.iter().copied().collect();
        let users: HashMap<u32, &str> =
            users.map(|user| (user_id(&self.hasher, user), user)).collect();
        let connections = self.connections();
        let rows = connections.open.values().flat_map(|open| {
            let requested = open.leases.iter().filter(|(lease, _)| leases.contains(lease));
            requested.map(|(lease, user)| LeaseClient {
                lease,
                client: String::from_utf8_lossy(&open.name()).into_owned(),
                user: users.get(&user).map_or_else(
                    || open.state().common_name.to_string(),
                    |user| (*user).to_owned(),
                ),
            })
        });
        rows.take(limit).collect()
    }

    fn connections(&self) -> MutexGuard<'_, Connections> {
        self.connections.lock()
    }

    /// Returns the size of all figures in memory.
    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> usize {
        // The nodes of a map are at least half full. An `Arc` has 16 bytes of reference counts, and an allocation needs
        // up to an eighth more than its size.
        let entry = size_of::<Client>() + 2 * size_of::<(u64, Arc<Connection>)>();
        let entry = entry + (size_of::<Connection>() + 16) * 9 / 8;
        let connections = self.connections();
        let prefixes = connections.open.values().map(|open| open.state().prefix_name.capacity());
        let prefixes: usize = prefixes.map(|bytes| bytes.next_multiple_of(16)).sum();
        let Tables { prefixes: by_prefix, users: by_user } = &self.tables;
        let tables = self.closed.memory_bytes() + by_prefix.memory_bytes() + by_user.memory_bytes();
        connections.open.len() * entry + prefixes + tables
    }
}
