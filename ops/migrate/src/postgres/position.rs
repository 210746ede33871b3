//! Reads the column `position`, by which a migration tells new transfers from old ones.
//!
//! Invariants
//! * A position is a number or a time. Later rows don't get greater values of any other type.
//! * `highest_position` ignores times in the future and infinite numbers, because later rows would stay below them.

use jangbu_program::failure::Failure;
use tokio_postgres::types::Type;

use super::{Connection, failure, literal, within};

pub(super) const ADVICE: &str =
    "map a column that is populated from a sequence, or a timestamptz populated from now(), as in `seq AS position`";

/// The SQL types that can order transfers.
#[derive(Clone, Copy, PartialEq)]
pub enum PositionType {
    Integer,
    Numeric,
    Float,
    Time,
    /// A `timestamp`, whose time zone is unknown.
    LocalTime,
}

impl PositionType {
    /// Returns the SQL condition for positions that later rows will exceed. An index can serve it.
    fn is_reached(self) -> &'static str {
        match self {
            PositionType::Integer => "source.position IS NOT NULL",
            // NaN is greater than every number. Before PostgreSQL 14 a numeric has no infinity to compare with.
            PositionType::Numeric => "source.position < 1e100",
            PositionType::Float => "source.position < 'Infinity'",
            PositionType::Time | PositionType::LocalTime => "source.position <= statement_timestamp()",
        }
    }

    /// Returns the SQL condition for positions that can't be from a sequence or from a clock.
    fn is_in_future(self) -> String {
        match self {
            // A row can commit between the start of a statement and its snapshot.
            PositionType::Time => "source.position > statement_timestamp() + interval '1 minute'".into(),
            // No time zone is further ahead of UTC.
            PositionType::LocalTime => "source.position > statement_timestamp() + interval '14 hours 1 minute'".into(),
            number => format!("source.position IS NOT NULL AND NOT {}", number.is_reached()),
        }
    }
}

impl Connection<'_> {
    /// Returns the type of the position. Fails if that type can't order rows.
    pub async fn position_type(&self) -> Result<PositionType, Failure> {
        let query = self.client.prepare(&self.transfers("source.position", "")).await;
        let query = query.map_err(failure).map_err(within("transfers"))?;
        match *query.columns()[0].type_() {
            Type::INT2 | Type::INT4 | Type::INT8 | Type::XID8 => Ok(PositionType::Integer),
            Type::NUMERIC => Ok(PositionType::Numeric),
            Type::FLOAT8 => Ok(PositionType::Float),
            Type::TIMESTAMPTZ => Ok(PositionType::Time),
            Type::TIMESTAMP => Ok(PositionType::LocalTime),
            ref other => {
                let message = format!(
                    "transfers: `position` is of type {other}, which can't be used to distinguish new rows from old \
                     ones"
                );
                Err(Failure::usage(message).advise(ADVICE))
            }
        }
    }

    /// Returns the highest position that later rows will exceed; `None` if there is none from `from` on.
    pub async fn highest_position(&self, from: Option<&str>) -> Result<Option<String>, Failure> {
        let mut condition = self.position_type().await?.is_reached().to_owned();
        if let Some(from) = from {
            condition += &format!(" AND source.position >= {}", literal(from));
        }
        let clause = format!("WHERE {condition} ORDER BY source.position DESC LIMIT 1");
        let highest = self.column(&self.transfers("source.position::text AS highest", &clause)).await;
        Ok(highest.map_err(within("transfers"))?.pop())
    }

    /// Returns the highest position if it is a number far above most others, as a future time in milliseconds is.
    pub async fn outlying_position(&self) -> Result<Option<String>, Failure> {
        if matches!(self.position_type().await?, PositionType::Time | PositionType::LocalTime) {
            return Ok(None);
        }
        let numbers = self.transfers("source.position::text::numeric AS number", "");
        let query = format!(
            "SELECT highest::text FROM (
                SELECT min(number) AS lowest, max(number) AS highest,
                    percentile_disc(0.5::float8) WITHIN GROUP (ORDER BY number) AS median
                FROM ({numbers}) AS numbers) AS spread
            WHERE median > lowest AND highest - median > 10.0 * (median - lowest)"
        );
        Ok(self.column(&query).await.map_err(within("transfers"))?.pop())
    }

    /// Returns the id and the position of each transfer whose position is in the future, or is not a finite number.
    pub async fn future_positions(&self) -> Result<Vec<(String, String)>, Failure> {
        let clause = format!("WHERE {} ORDER BY source.position", self.position_type().await?.is_in_future());
        let query = self.transfers("coalesce(source.id::text, ''), source.position::text AS future", &clause);
        let rows = self.rows(&query, &[]).await.map_err(within("transfers"))?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }
}
