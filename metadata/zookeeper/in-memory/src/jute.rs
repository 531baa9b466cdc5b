//! Jute, ZooKeeper's encoding: big-endian numbers and length-prefixed values.

/// The error for a packet that is truncated or has excess bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedPacket;

pub type Result<T> = std::result::Result<T, MalformedPacket>;

/// Decodes values from the unread part of a packet.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn bytes(&mut self, length: usize) -> Result<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(MalformedPacket)?;
        self.0 = rest;
        Ok(taken)
    }

    pub fn i32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.bytes(4)?.try_into().map_err(|_| MalformedPacket)?))
    }

    pub fn i64(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.bytes(8)?.try_into().map_err(|_| MalformedPacket)?))
    }

    pub fn bool(&mut self) -> Result<bool> {
        Ok(self.bytes(1)? != [0])
    }

    /// Reads a length-prefixed buffer. A null buffer (length -1) is returned as empty.
    pub fn buffer(&mut self) -> Result<Vec<u8>> {
        let length = usize::try_from(self.i32()?).unwrap_or(0);
        self.bytes(length).map(<[u8]>::to_vec)
    }

    pub fn string(&mut self) -> Result<String> {
        String::from_utf8(self.buffer()?).map_err(|_| MalformedPacket)
    }

    pub fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let count = self.i32()?.max(0);
        (0..count).map(|_| item(self)).collect()
    }
}

/// Appends Jute-encoded values to a packet.
pub trait Write {
    fn i32(&mut self, value: i32);
    fn i64(&mut self, value: i64);
    fn bool(&mut self, value: bool);
    fn buffer(&mut self, value: &[u8]);
    fn strings(&mut self, values: &[String]);
}

impl Write for Vec<u8> {
    fn i32(&mut self, value: i32) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    fn i64(&mut self, value: i64) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    fn bool(&mut self, value: bool) {
        self.push(value.into());
    }

    fn buffer(&mut self, value: &[u8]) {
        self.i32(value.len() as i32);
        self.extend_from_slice(value);
    }

    fn strings(&mut self, values: &[String]) {
        self.i32(values.len() as i32);
        values.iter().for_each(|value| self.buffer(value.as_bytes()));
    }
}
