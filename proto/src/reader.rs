//! Reads packed little-endian structures without panicking when they end early.

use bytes::{Buf, Bytes};

use crate::Malformed;

/// Takes fields from the front; refuses a missing one by its name.
pub(crate) struct Reader {
    bytes: Bytes,
    /// The name of the whole structure, which begins the path of each field.
    name: &'static str,
}

impl Reader {
    pub(crate) fn new(bytes: Bytes, name: &'static str) -> Self {
        Self { bytes, name }
    }

    pub(crate) fn remaining(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn malformed(&self, field: &str, reason: impl Into<String>) -> Malformed {
        Malformed::new(format!("{}.{field}", self.name), reason)
    }

    pub(crate) fn take(&mut self, count: usize, field: &str) -> Result<Bytes, Malformed> {
        if self.bytes.len() < count {
            return Err(self.malformed(field, format!("needs {count} bytes, but only {} are left", self.bytes.len())));
        }
        Ok(self.bytes.split_to(count))
    }

    fn need(&mut self, count: usize, field: &str) -> Result<(), Malformed> {
        if self.bytes.len() < count {
            return Err(self.malformed(field, "is truncated"));
        }
        Ok(())
    }

    pub(crate) fn u8(&mut self, field: &str) -> Result<u8, Malformed> {
        self.need(1, field)?;
        Ok(self.bytes.get_u8())
    }

    pub(crate) fn u16(&mut self, field: &str) -> Result<u16, Malformed> {
        self.need(2, field)?;
        Ok(self.bytes.get_u16_le())
    }

    pub(crate) fn u32(&mut self, field: &str) -> Result<u32, Malformed> {
        self.need(4, field)?;
        Ok(self.bytes.get_u32_le())
    }

    pub(crate) fn u64(&mut self, field: &str) -> Result<u64, Malformed> {
        self.need(8, field)?;
        Ok(self.bytes.get_u64_le())
    }

    /// Reads `count` bytes, at most 8, as a number that must be `value`.
    pub(crate) fn expect(&mut self, value: u64, count: usize, field: &str) -> Result<(), Malformed> {
        self.need(count, field)?;
        match self.bytes.get_uint_le(count) {
            found if found == value => Ok(()),
            found => Err(self.malformed(field, format!("is {found}, not {value}"))),
        }
    }

    /// Fails if any bytes are left.
    pub(crate) fn end(&self) -> Result<(), Malformed> {
        match self.bytes.len() {
            0 => Ok(()),
            extra => Err(Malformed::new(self.name, format!("has {extra} trailing bytes"))),
        }
    }
}
