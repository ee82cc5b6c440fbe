//! The table of users in SQL, and how SQLite reads and writes its rows.

use crate::binding::{Connection, Statement};
use crate::users::{PAGE, User};

/// The columns behind the key.
pub(crate) const COLUMNS: &str = "email text not null unique, city text not null, name text not null, balance bigint not null, joined bigint not null";

/// The index of the application's next release.
pub(crate) const NEXT_INDEX: &str = "create index by_joined on users (joined)";

/// Creates a database with an empty table.
pub(crate) fn create() -> Connection {
    let db = Connection::open("users.sqlite", 256 << 10);
    db.execute(&format!(
        "create table users (id integer primary key, {COLUMNS}); create index by_city on users (city)"
    ));
    db
}

pub(crate) fn user_of(row: &Statement) -> (u64, User) {
    let user = User {
        id: row.number(0),
        email: row.text(1),
        city: row.text(2),
        name: row.text(3),
        balance: row.number(4) as i64,
        joined: row.number(5),
    };
    (user.id, user)
}

/// The number of users, and the sum of their balances.
pub(crate) fn totals(db: &Connection) -> (u64, u64) {
    let statement = db.prepare("select count(*), sum(balance) from users");
    statement.run(&[], &[], |row| (row.number(0), row.number(1)))[0]
}

/// The prepared statements that both benchmarks run.
pub(crate) struct Statements {
    /// A row by its key.
    pub(crate) get: Statement,
    /// A row by its email address.
    pub(crate) unique: Statement,
    /// A page of the rows of a city.
    pub(crate) range: Statement,
    /// The rows from a key on.
    pub(crate) scan: Statement,
    insert: Statement,
}

impl Statements {
    pub(crate) fn prepare(db: &Connection, scanned_rows: u64) -> Self {
        let select = |rest: &str| db.prepare(&format!("select * from users where {rest}"));
        Self {
            get: select("id = ?"),
            unique: select("email = ?"),
            range: select(&format!("city = ? order by id limit {PAGE}")),
            scan: select(&format!("id >= ? order by id limit {scanned_rows}")),
            insert: db.prepare("insert into users values (?1, ?3, ?4, ?5, 0, ?2)"),
        }
    }

    pub(crate) fn insert(&self, user: User) {
        self.insert
            .write(&[user.id, user.joined], &[&user.email, &user.city, &user.name]);
    }
}
