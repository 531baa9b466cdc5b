//! Maps columns to fields, from `--map` or by common column names.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use super::InputError;
use super::rows::{Cell, Row};
use super::times::time_of_day;

/// The purchase field, such as customer or amount, that an input column provides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The customer ID.
    Customer,
    /// The purchase date, if the input has separate date and time columns.
    Date,
    /// The time of the purchase.
    Time,
    /// The product name. Without it there are no product statistics.
    Product,
    /// The number of units bought. Defaults to 1 if the column is missing.
    Quantity,
    /// The total amount of the sale in this row.
    Amount,
    /// The unit price. A file with this column needs no amount column.
    Price,
    /// The order ID, shared by the rows of one purchase.
    Order,
    /// The country from which the customer made the purchase.
    Country,
}

impl Role {
    const ALL: [Role; 9] = [
        Role::Customer,
        Role::Date,
        Role::Time,
        Role::Product,
        Role::Quantity,
        Role::Amount,
        Role::Price,
        Role::Order,
        Role::Country,
    ];

    fn word(self) -> &'static str {
        match self {
            Role::Customer => "customer",
            Role::Date => "date",
            Role::Time => "time",
            Role::Product => "product",
            Role::Quantity => "quantity",
            Role::Amount => "amount",
            Role::Price => "price",
            Role::Order => "order",
            Role::Country => "country",
        }
    }

    /// The header names recognized for this field, best first, in lowercase without spaces or
    /// underscores.
    fn common_names(self) -> &'static [&'static str] {
        match self {
            Role::Customer => &[
                "customer",
                "customerid",
                "custid",
                "client",
                "clientid",
                "user",
                "userid",
                "buyer",
                "memberid",
                "membernumber",
                "cliente",
                "idcliente",
                "clienteid",
            ],
            // No header name identifies a separate date column. Instead,
            // `Columns::pair_date_and_time` detects such a column from the first row's values.
            Role::Date => &[],
            Role::Time => &[
                "time",
                "timestamp",
                "invoicedate",
                "orderdate",
                "datetime",
                "date",
                "purchasedate",
                "transactiondate",
                "orderpurchasetimestamp",
                "eventtime",
                "createdat",
                "data",
                "datahora",
                "timems",
            ],
            Role::Product => &[
                "product",
                "productname",
                "description",
                "itemdescription",
                "item",
                "itemname",
                "productid",
                "stockcode",
                "sku",
                "itemid",
                "produto",
                "idproduto",
            ],
            Role::Quantity => &["quantity", "qty", "units", "count", "quantidade", "qtd"],
            Role::Amount => &[
                "amount",
                "totalamount",
                "total",
                "totalprice",
                "linetotal",
                "sales",
                "revenue",
                "paymentvalue",
                "valor",
                "valortotal",
            ],
            Role::Price => &["price", "unitprice", "priceeach", "preco", "precounitario"],
            Role::Order => &[
                "order",
                "orderid",
                "ordernumber",
                "invoiceno",
                "invoice",
                "invoiceid",
                "transaction",
                "transactionid",
                "transactionno",
                "basketid",
                "receipt",
                "pedido",
            ],
            Role::Country => &["country", "pais"],
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// The column mapping from `--map`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mapping(BTreeMap<Role, String>);

impl Mapping {
    /// Parses `customer=COL,time=COL,...`.
    pub fn parse(given: &str) -> Result<Mapping, InputError> {
        let wrong = |problem: String| InputError::Map { given: given.to_owned(), problem };
        let words = Role::ALL.map(Role::word).join(", ");
        let mut mapping = BTreeMap::new();
        for part in given.split(',').filter(|part| !part.trim().is_empty()) {
            let Some((word, column)) = part.split_once('=') else {
                return Err(wrong(format!("'{part}' is not in the form FIELD=COLUMN")));
            };
            let (word, column) = (word.trim(), column.trim());
            let Some(role) = Role::ALL.into_iter().find(|role| role.word() == word) else {
                return Err(wrong(format!("unknown field '{word}'; expected one of: {words}")));
            };
            if column.is_empty() {
                return Err(wrong(format!("missing column name for the {role}")));
            }
            if mapping.insert(role, column.to_owned()).is_some() {
                return Err(wrong(format!("the {role} is mapped more than once")));
            }
        }
        Ok(Mapping(mapping))
    }

    /// Counts the purchase fields, such as customer or amount, for which the header `names` has a
    /// column.
    pub(super) fn recognized(&self, names: &[String]) -> usize {
        Role::ALL.into_iter().filter_map(|role| self.position(role, names)).count()
    }

    fn position(&self, role: Role, names: &[String]) -> Option<usize> {
        let position = |wanted: &str| names.iter().position(|name| normal(name) == wanted);
        match self.0.get(&role) {
            Some(wanted) => {
                names.iter().position(|name| name == wanted).or_else(|| position(&normal(wanted)))
            }
            None => role.common_names().iter().find_map(|known| position(known)),
        }
    }
}

/// The index and name of the input column for each purchase field, such as customer or amount.
#[derive(Debug, Clone)]
pub(super) struct Columns {
    found: BTreeMap<Role, (usize, String)>,
}

impl Columns {
    /// Maps each purchase field to a column of the header `names`. Fails if a required one is
    /// missing.
    pub(super) fn find(
        path: &Path,
        names: &[String],
        mapping: &Mapping,
    ) -> Result<Columns, InputError> {
        let missing =
            |role| InputError::NoColumn { path: path.to_owned(), role, found: names.join(", ") };
        let mut found = BTreeMap::new();
        for role in Role::ALL {
            if let Some(index) = mapping.position(role, names) {
                found.insert(role, (index, names[index].clone()));
            } else if let Some(wanted) = mapping.0.get(&role) {
                let (path, names) = (path.display(), names.join(", "));
                let problem = format!("{path} has no such column; available columns: {names}");
                return Err(InputError::Map { given: format!("{role}={wanted}"), problem });
            }
        }
        // Without a separate time column, read the whole timestamp from the date column.
        if let Some(date) = found.get(&Role::Date).cloned()
            && *found.entry(Role::Time).or_insert(date.clone()) == date
        {
            found.remove(&Role::Date);
        }
        // If the amount is mapped to a column that is named like a unit price, treat it as the
        // price.
        if let Some((_, name)) = found.get(&Role::Amount)
            && Role::Price.common_names().contains(&normal(name).as_str())
            && let Some(column) = found.remove(&Role::Amount)
        {
            found.insert(Role::Price, column);
        }
        for role in [Role::Customer, Role::Time] {
            if !found.contains_key(&role) {
                return Err(missing(role));
            }
        }
        if !found.contains_key(&Role::Amount) && !found.contains_key(&Role::Price) {
            return Err(missing(Role::Amount));
        }
        Ok(Columns { found })
    }

    /// Detects from the first row whether the date and the time of day are in separate columns, and
    /// if so maps both.
    pub(super) fn pair_date_and_time(&mut self, names: &[String], row: &Row, mapping: &Mapping) {
        let Some(time) = self.text(row, Role::Time).filter(|_| !self.has(Role::Date)) else {
            return;
        };
        let is_clock = |index: usize| matches!(row.cells.get(index), Some(Cell::Text(text)) if time_of_day(text).is_some());
        let find = |is_wanted: &dyn Fn(usize, &str) -> bool| {
            let index =
                (0..names.len()).find(|index| is_wanted(*index, &normal(&names[*index])))?;
            Some((index, names[index].clone()))
        };
        if time_of_day(&time).is_some() {
            let date = Role::Time
                .common_names()
                .iter()
                .find_map(|known| find(&|index, name| name == *known && !is_clock(index)));
            self.found.extend(date.map(|date| (Role::Date, date)));
        } else if !time.contains(':') && !mapping.0.contains_key(&Role::Time) {
            // Look for a time column named like the date column: `order_time` for `order_date`.
            let wanted =
                normal(self.name(Role::Time)).replace("date", "time").replace("data", "hora");
            if let Some(clock) = find(&|index, name| name == wanted && is_clock(index)) {
                let date = self.found.insert(Role::Time, clock);
                self.found.extend(date.map(|date| (Role::Date, date)));
            }
        }
    }

    /// Whether the input file has a column for the field `role`.
    pub(super) fn has(&self, role: Role) -> bool {
        self.found.contains_key(&role)
    }

    /// The header name of the column that is mapped to the field `role`.
    pub(super) fn name(&self, role: Role) -> &str {
        self.found.get(&role).map_or("", |(_, name)| name)
    }

    /// The row's cell for a field. `None` if the column is missing or the cell is empty.
    pub(super) fn cell<'a>(&self, row: &'a Row, role: Role) -> Option<&'a Cell> {
        let cell = row.cells.get(self.found.get(&role)?.0);
        cell.filter(|cell| !matches!(cell, Cell::Text(text) if text.is_empty()))
    }

    /// The row's value for the field `role`, as text. `None` if it is missing or empty.
    pub(super) fn text(&self, row: &Row, role: Role) -> Option<String> {
        let text = match self.cell(row, role)? {
            Cell::Text(text) => text.clone(),
            Cell::Number(number) => number.to_string(),
        };
        // Strip a trailing `.0`, because spreadsheets export numeric IDs as floats, such as
        // 17850.0.
        let whole = text.strip_suffix(".0").filter(|digits| {
            matches!(role, Role::Customer | Role::Order)
                && !digits.is_empty()
                && digits.bytes().all(|byte| byte.is_ascii_digit())
        });
        Some(whole.map(str::to_owned).unwrap_or(text))
    }

    /// The date and time of a row, from one column or two.
    pub(super) fn time(&self, row: &Row) -> Option<String> {
        match (self.text(row, Role::Date), self.text(row, Role::Time)) {
            (Some(date), Some(time)) => Some(format!("{date} {time}")),
            (date, time) => date.or(time),
        }
    }
}

impl fmt::Display for Columns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (role, (_, name))) in self.found.iter().enumerate() {
            write!(f, "{}{role}={name}", if place == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}

/// Normalizes a column name for comparison: lowercases it, and removes spaces, underscores and
/// other punctuation.
fn normal(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_map_says_what_is_wrong() {
        for (given, expected) in [
            ("customer", "FIELD=COLUMN"),
            ("costumer=a", "expected one of: customer"),
            ("time=", "missing column"),
            ("time=a,time=b", "more than once"),
        ] {
            let error = Mapping::parse(given).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
