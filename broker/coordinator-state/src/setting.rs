//! A setting of the broker that a group can override.

/// A broker's default for a setting that a group can override within a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BoundedSetting {
    pub default: i32,
    pub min: i32,
    pub max: i32,
}

impl BoundedSetting {
    /// The effective value for a group, given its override `own`. The override is clamped, because
    /// the allowed range may have changed since it was validated.
    pub fn clamped_override_or_default(self, own: Option<&str>) -> i32 {
        parse(own).map_or(self.default, |value| value.max(self.min).min(self.max))
    }

    pub fn is_out_of_range(self, own: Option<&str>) -> bool {
        parse(own).is_some_and(|it| !(self.min..=self.max).contains(&it))
    }
}

fn parse(value: Option<&str>) -> Option<i32> {
    value?.trim().parse().ok()
}
