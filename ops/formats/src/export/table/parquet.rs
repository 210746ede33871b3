//! Writes exported tables as Apache Parquet, snappy-compressed.
//!
//! | kind | physical | logical |
//! |---|---|---|
//! | id, `user_data_128`, a transfer's limit | BYTE_ARRAY | STRING: decimal digits |
//! | amount | FIXED_LEN_BYTE_ARRAY(16), big-endian | DECIMAL(38, 0) |
//! | number | INT64, INT32 | INTEGER(64, 32, 16 or 8 bits, unsigned) |
//! | flags | BYTE_ARRAY | STRING: the names, joined by a bar |
//! | text | BYTE_ARRAY | STRING, not escaped; null if there is none |
//! | time | INT64 | TIMESTAMP(microseconds, UTC) |
//! | boolean | BOOLEAN | none |
//!
//! Every table has its times as numbers (nanoseconds since 1970), because two events can have the same microsecond.
//!
//! Invariants
//! * An amount of more than 38 digits is refused, as no reader's decimal holds it; CSV does.

use std::{borrow::Cow, sync::Arc};

use parquet::{
    basic::Compression,
    data_type::{
        BoolType, ByteArray, ByteArrayType, DataType, FixedLenByteArray, FixedLenByteArrayType, Int32Type, Int64Type,
    },
    errors::ParquetError,
    file::{
        properties::WriterProperties,
        writer::{SerializedColumnWriter, SerializedFileWriter},
    },
    schema::{parser::parse_message_type, types::Type},
};

use super::{Output, Sink, Written};
use crate::{
    export::{
        columns::{Column, Kind, Row},
        names::Names,
    },
    failure::Failure,
};

/// The number of rows in a row group. They take some 20 MiB and their text while they are buffered, and are enough for
/// readers to gain by skipping a group.
const ROWS_PER_GROUP: usize = 131_072;

/// The largest amount that a decimal of 38 digits holds.
const AMOUNT_MAX: u128 = 10u128.pow(38) - 1;

/// Returns the Parquet schema of the table of `R`.
fn schema<R: Row>() -> Result<Arc<Type>, ParquetError> {
    let column = |column: &Column<R>| {
        let (physical, logical) = match column.kind {
            Kind::Amount => ("fixed_len_byte_array(16)", " (DECIMAL(38,0))".into()),
            Kind::Number(64) => ("int64", " (INTEGER(64,false))".into()),
            Kind::Number(bits) => ("int32", format!(" (INTEGER({bits},false))")),
            Kind::Id | Kind::Flags(_) => ("binary", " (STRING)".into()),
            Kind::Time => ("int64", " (TIMESTAMP(MICROS,true))".into()),
            Kind::Boolean => ("boolean", String::new()),
        };
        format!("required {physical} {}{logical};", column.name)
    };
    let texts = R::column_names().into_iter().skip(R::COLUMNS.len());
    let texts = texts.map(|name| format!("optional binary {name} (STRING);"));
    let columns: Vec<String> = R::COLUMNS.iter().map(column).chain(texts).collect();
    parse_message_type(&format!("message {} {{ {} }}", R::TABLE, columns.join(" "))).map(Arc::new)
}

pub struct Writer<R: Row> {
    file: SerializedFileWriter<Output>,
    names: Arc<Names>,
    /// The rows that are buffered for the next row group.
    group: Vec<R>,
    /// The number of rows in the row groups that have been written.
    rows_count: u64,
}

impl<R: Row> Writer<R> {
    pub fn new(output: Output, names: Arc<Names>) -> Result<Writer<R>, Failure> {
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_created_by(format!("jangbu {}", env!("CARGO_PKG_VERSION")))
            .build();
        let file = schema::<R>().and_then(|schema| SerializedFileWriter::new(output, schema, Arc::new(properties)));
        let file = file.map_err(|error| Failure::general(format!("{}: {error}", R::TABLE)))?;
        Ok(Writer { file, names, group: Vec::with_capacity(ROWS_PER_GROUP), rows_count: 0 })
    }

    /// Writes the buffered rows as one row group, and clears the buffer.
    fn write_group(&mut self) -> Result<(), Failure> {
        let written = write_row_group(&mut self.file, &self.group, &self.names);
        written.map_err(|error| self.file.inner().failed(error))?;
        self.rows_count += self.group.len() as u64;
        self.group.clear();
        Ok(())
    }
}

impl<R: Row> Sink<R> for Writer<R> {
    /// Buffers a row, and writes the row group once it is full. Refuses an amount of more than 38 digits.
    fn push(&mut self, row: &R) -> Result<(), Failure> {
        let too_large = |column: &&Column<R>| matches!(column.kind, Kind::Amount) && (column.get)(row) > AMOUNT_MAX;
        if let Some(column) = R::COLUMNS.iter().find(too_large) {
            let number = self.rows_count + self.group.len() as u64 + 1;
            let amount = (column.get)(row);
            return Err(Failure::general(format!(
                "row {number} of {}: {} is {amount}, which doesn't fit in a Parquet decimal (38 digits)",
                R::TABLE,
                column.name
            ))
            .advise("export as CSV: --format csv"));
        }

        self.group.push(row.clone());
        if self.group.len() == ROWS_PER_GROUP { self.write_group() } else { Ok(()) }
    }

    fn finish(mut self: Box<Self>) -> Result<Written, Failure> {
        if !self.group.is_empty() {
            self.write_group()?;
        }
        let rows_count = self.rows_count;
        // This writes the footer.
        let output = self.file.into_inner().map_err(|error| Failure::general(format!("{}: {error}", R::TABLE)))?;
        output.finish(rows_count)
    }
}

fn write_row_group<R: Row>(
    file: &mut SerializedFileWriter<Output>,
    rows: &[R],
    names: &Names,
) -> Result<(), ParquetError> {
    let mut group = file.next_row_group()?;
    for column_index in 0..R::column_names().len() {
        let mut writer = group.next_column()?.ok_or_else(|| ParquetError::General("a column is missing".into()))?;
        write_column(&mut writer, column_index, rows, names)?;
        writer.close()?;
    }
    group.close()?;
    Ok(())
}

/// Writes one column of all `rows`. `column_index` counts the numeric columns, then the texts, and then the names.
fn write_column<R: Row>(
    writer: &mut SerializedColumnWriter<'_>,
    column_index: usize,
    rows: &[R],
    names: &Names,
) -> Result<(), ParquetError> {
    let Some(column) = R::COLUMNS.get(column_index) else {
        let text_index = column_index - R::COLUMNS.len();
        if let Some(column) = R::TEXT_COLUMNS.get(text_index) {
            return write_texts(writer, rows.iter().map(column.get));
        }
        let name_of = R::NAME_COLUMNS[text_index - R::TEXT_COLUMNS.len()].get;
        return write_texts(writer, rows.iter().map(|row| Cow::Borrowed(name_of(row, names))));
    };
    let numbers = rows.iter().map(column.get);
    match column.kind {
        Kind::Id => write_values::<ByteArrayType>(writer, numbers.map(|number| number.to_string().into_bytes().into())),
        Kind::Amount => {
            let signed = |row: &R| {
                let amount = i128::try_from((column.get)(row)).expect("`push` refuses more than 38 digits");
                if row.has_negative_amount() { -amount } else { amount }
            };
            // The values are slices of one buffer, which saves an allocation for each row.
            let bytes: Vec<u8> = rows.iter().map(signed).flat_map(i128::to_be_bytes).collect();
            let bytes = bytes::Bytes::from(bytes);
            let value = |row: usize| FixedLenByteArray::from(ByteArray::from(bytes.slice(row * 16..(row + 1) * 16)));
            write_values::<FixedLenByteArrayType>(writer, (0..rows.len()).map(value))
        }
        // Parquet stores unsigned numbers in the bits of signed ones.
        Kind::Number(64) => write_values::<Int64Type>(writer, numbers.map(|number| number as i64)),
        Kind::Number(_) => write_values::<Int32Type>(writer, numbers.map(|number| number as i32)),
        Kind::Time => write_values::<Int64Type>(writer, numbers.map(|nanoseconds| (nanoseconds / 1_000) as i64)),
        Kind::Boolean => write_values::<BoolType>(writer, numbers.map(|number| number != 0)),
        Kind::Flags(to_text) => {
            write_values::<ByteArrayType>(writer, numbers.map(|number| to_text(number).into_bytes().into()))
        }
    }
}

/// Writes an optional column, in which an empty text is null: it has the definition level 0, and no value.
fn write_texts<'a>(
    writer: &mut SerializedColumnWriter<'_>,
    texts: impl Iterator<Item = Cow<'a, str>>,
) -> Result<(), ParquetError> {
    let mut values = Vec::new();
    let mut definition_levels = Vec::new();
    for text in texts {
        definition_levels.push(i16::from(!text.is_empty()));
        if !text.is_empty() {
            values.push(ByteArray::from(&*text));
        }
    }
    writer.typed::<ByteArrayType>().write_batch(&values, Some(&definition_levels), None).map(drop)
}

fn write_values<T: DataType>(
    writer: &mut SerializedColumnWriter<'_>,
    values: impl Iterator<Item = T::T>,
) -> Result<(), ParquetError> {
    let values: Vec<T::T> = values.collect();
    writer.typed::<T>().write_batch(&values, None, None).map(drop)
}
