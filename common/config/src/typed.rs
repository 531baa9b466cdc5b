//! Typed references to server keys, which [`setting!`](crate::setting) looks up at compile time.

use std::fmt;
use std::marker::PhantomData;

use crate::key::{list_elements, parse_bool};
use crate::{Key, Type, UpdateMode, keys};

/// The [`Setting`] with this name. Its type comes from the table of keys.
///
/// ```
/// use config::{Settings, setting};
/// let (settings, empty) = (Settings::default(), Default::default());
/// assert_eq!(settings.get(setting!("num.partitions")), 1);
/// assert_eq!(settings.get(setting!("broker.rack")), None);
/// assert_eq!(settings.with_dynamic(&empty, &empty).get(setting!("num.io.threads")), 8);
/// ```
///
/// An unknown name does not compile:
///
/// ```compile_fail
/// config::Settings::default().get(config::setting!("num.partition"));
/// ```
///
/// Nor does a wrong type:
///
/// ```compile_fail
/// let _: bool = config::Settings::default().get(config::setting!("num.partitions"));
/// ```
///
/// Nor does a key that the manual calls ignored:
///
/// ```compile_fail
/// config::Settings::default().get(config::setting!("request.timeout.ms"));
/// ```
///
/// Nor does reading a dynamic key without the dynamic configuration:
///
/// ```compile_fail
/// config::Settings::default().get(config::setting!("num.io.threads"));
/// ```
#[macro_export]
macro_rules! setting {
    ($name:expr) => {{
        use $crate::typed::{DeclaredKeyType, ToSettingType, is_dynamic};
        const TABLE_ROW: &$crate::Key = $crate::typed::const_server_key($name);
        type Value =
            <DeclaredKeyType<{ TABLE_ROW.kind as u8 }, { TABLE_ROW.default.is_some() }> as ToSettingType>::Value;
        $crate::Setting::<Value, { is_dynamic(TABLE_ROW) }>::unchecked(TABLE_ROW)
    }};
}

/// A server key whose values have type `T`. A `DYNAMIC` key can change while the server runs.
#[derive(Clone, Copy, Debug)]
pub struct Setting<T, const DYNAMIC: bool = false> {
    key: &'static Key,
    value: PhantomData<T>,
}

/// A key that only [`DynamicSettings`](crate::DynamicSettings) can read.
pub type DynamicSetting<T> = Setting<T, true>;

impl<T: SettingType, const DYNAMIC: bool> Setting<T, DYNAMIC> {
    #[doc(hidden)]
    pub const fn unchecked(key: &'static Key) -> Self {
        Self { key, value: PhantomData }
    }

    pub const fn name(self) -> &'static str {
        self.key.name
    }
}

impl<T: SettingType> DynamicSetting<T> {
    /// Allows reading this dynamic key from the static settings. For code that validates a
    /// configuration file, or that applies dynamic values itself.
    pub const fn allow_static(self) -> Setting<T> {
        Setting::unchecked(self.key)
    }
}

impl<const DYNAMIC: bool> Setting<i32, DYNAMIC> {
    /// Converts this INT setting to one whose value is read as an `i64`.
    pub const fn widen_to_i64(self) -> Setting<i64, DYNAMIC> {
        Setting::unchecked(self.key)
    }
}

impl<T, const DYNAMIC: bool> From<Setting<T, DYNAMIC>> for &'static Key {
    fn from(setting: Setting<T, DYNAMIC>) -> Self {
        setting.key
    }
}

impl<T, const DYNAMIC: bool> AsRef<str> for Setting<T, DYNAMIC> {
    fn as_ref(&self) -> &str {
        self.key.name
    }
}

impl<T, const DYNAMIC: bool> fmt::Display for Setting<T, DYNAMIC> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key.name)
    }
}

/// The type of a setting. It is an `Option` if the key has no default.
pub trait SettingType: Copy {
    type Parsed<'a>;

    /// Parses a value that [`Key::validate`] has accepted.
    fn parse(text: Option<&str>) -> Self::Parsed<'_>;
}

/// The marker type for STRING, CLASS and PASSWORD settings.
#[derive(Clone, Copy, Debug)]
pub enum Text {}

/// The marker type for LIST settings. An unset list is empty.
#[derive(Clone, Copy, Debug)]
pub enum List {}

impl SettingType for List {
    type Parsed<'a> = Vec<&'a str>;

    fn parse(text: Option<&str>) -> Vec<&str> {
        list_elements(text.unwrap_or_default()).collect()
    }
}

impl<T: SettingType> SettingType for Option<T> {
    type Parsed<'a> = Option<T::Parsed<'a>>;

    fn parse(text: Option<&str>) -> Self::Parsed<'_> {
        text.is_some().then(|| T::parse(text))
    }
}

#[doc(hidden)]
#[derive(Debug)]
pub struct DeclaredKeyType<const KIND: u8, const HAS_DEFAULT: bool>;

#[doc(hidden)]
pub trait ToSettingType {
    type Value;
}

impl<const HAS_DEFAULT: bool> ToSettingType for DeclaredKeyType<{ Type::List as u8 }, HAS_DEFAULT> {
    type Value = List;
}

macro_rules! scalars {
    ($($($kind:ident)|+ => $value:ty, $parsed:ty, $parse:expr;)*) => {$(
        impl SettingType for $value {
            type Parsed<'a> = $parsed;

            fn parse(text: Option<&str>) -> Self::Parsed<'_> {
                text.and_then($parse).expect("validated when it was loaded")
            }
        }
        $(
            impl ToSettingType for DeclaredKeyType<{ Type::$kind as u8 }, true> {
                type Value = $value;
            }
            impl ToSettingType for DeclaredKeyType<{ Type::$kind as u8 }, false> {
                type Value = Option<$value>;
            }
        )+
    )*};
}

scalars! {
    Boolean => bool, bool, parse_bool;
    Short | Int => i32, i32, |it| it.parse().ok();
    Long => i64, i64, |it| it.parse().ok();
    Double => f64, f64, |it| it.parse().ok();
    String | Class | Password => Text, &'a str, Some;
}

#[doc(hidden)]
pub const fn is_dynamic(key: &Key) -> bool {
    !matches!(key.update, UpdateMode::ReadOnly)
}

#[doc(hidden)]
pub const fn const_server_key(name: &str) -> &'static Key {
    let mut sections = keys::SERVER;
    while let [section, later_sections @ ..] = sections {
        let mut keys = section.1;
        while let [key, later_keys @ ..] = keys {
            if key.name.len() == name.len() && is_equal(key.name.as_bytes(), name.as_bytes()) {
                return key.for_reading();
            }
            keys = later_keys;
        }
        sections = later_sections;
    }
    panic!("no server key has this name; see common/config/src/keys");
}

/// Compares byte slices in a const context, where `==` is not available.
const fn is_equal(mut left: &[u8], mut right: &[u8]) -> bool {
    while let ([a, left_rest @ ..], [b, right_rest @ ..]) = (left, right) {
        if *a != *b {
            return false;
        }
        (left, right) = (left_rest, right_rest);
    }
    left.is_empty() && right.is_empty()
}
