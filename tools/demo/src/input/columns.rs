//! Maps columns to fields, from `--map` or by common column names.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use super::InputError;
use super::rows::{Cell, Row};
use super::times::time_of_day;

/// The purchase field, such as customer or amount, that an input column provides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ColumnRole {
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

impl ColumnRole {
    const ALL: [ColumnRole; 9] = [
        ColumnRole::Customer,
        ColumnRole::Date,
        ColumnRole::Time,
        ColumnRole::Product,
        ColumnRole::Quantity,
        ColumnRole::Amount,
        ColumnRole::Price,
        ColumnRole::Order,
        ColumnRole::Country,
    ];

    fn as_str(self) -> &'static str {
        match self {
            ColumnRole::Customer => "customer",
            ColumnRole::Date => "date",
            ColumnRole::Time => "time",
            ColumnRole::Product => "product",
            ColumnRole::Quantity => "quantity",
            ColumnRole::Amount => "amount",
            ColumnRole::Price => "price",
            ColumnRole::Order => "order",
            ColumnRole::Country => "country",
        }
    }

    /// The header names recognized for this field, best first, in lowercase without spaces or
    /// underscores.
    fn common_names(self) -> &'static [&'static str] {
        match self {
            ColumnRole::Customer => &[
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
            // `ResolvedColumns::detect_split_date_and_time` detects such a column from the first row's values.
            ColumnRole::Date => &[],
            ColumnRole::Time => &[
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
            ColumnRole::Product => &[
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
            ColumnRole::Quantity => &["quantity", "qty", "units", "count", "quantidade", "qtd"],
            ColumnRole::Amount => &[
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
            ColumnRole::Price => &["price", "unitprice", "priceeach", "preco", "precounitario"],
            ColumnRole::Order => &[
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
            ColumnRole::Country => &["country", "pais"],
        }
    }
}

impl fmt::Display for ColumnRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The column mapping from `--map`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserColumnMapping(BTreeMap<ColumnRole, String>);

impl UserColumnMapping {
    /// Parses `customer=COL,time=COL,...`.
    pub fn parse(given: &str) -> Result<UserColumnMapping, InputError> {
        let wrong = |problem: String| InputError::Map { given: given.to_owned(), problem };
        let words = ColumnRole::ALL.map(ColumnRole::as_str).join(", ");
        let mut mapping = BTreeMap::new();
        for part in given.split(',').filter(|part| !part.trim().is_empty()) {
            let Some((word, column)) = part.split_once('=') else {
                return Err(wrong(format!("'{part}' is not in the form FIELD=COLUMN")));
            };
            let (word, column) = (word.trim(), column.trim());
            let Some(role) = ColumnRole::ALL.into_iter().find(|role| role.as_str() == word) else {
                return Err(wrong(format!("unknown field '{word}'; expected one of: {words}")));
            };
            if column.is_empty() {
                return Err(wrong(format!("missing column name for the {role}")));
            }
            if mapping.insert(role, column.to_owned()).is_some() {
                return Err(wrong(format!("the {role} is mapped more than once")));
            }
        }
        Ok(UserColumnMapping(mapping))
    }

    /// Counts the purchase fields, such as customer or amount, for which the header `names` has a
    /// column.
    pub(super) fn count_recognized(&self, names: &[String]) -> usize {
        ColumnRole::ALL.into_iter().filter_map(|role| self.find_column_index(role, names)).count()
    }

    fn find_column_index(&self, role: ColumnRole, names: &[String]) -> Option<usize> {
        let position =
            |wanted: &str| names.iter().position(|name| normalize_column_name(name) == wanted);
        match self.0.get(&role) {
            Some(wanted) => names
                .iter()
                .position(|name| name == wanted)
                .or_else(|| position(&normalize_column_name(wanted))),
            None => role.common_names().iter().find_map(|known| position(known)),
        }
    }
}

/// The index and name of the input column for each purchase field, such as customer or amount.
#[derive(Debug, Clone)]
pub(super) struct ResolvedColumns {
    found: BTreeMap<ColumnRole, (usize, String)>,
}

impl ResolvedColumns {
    /// Maps each purchase field to a column of the header `names`. Fails if a required one is
    /// missing.
    pub(super) fn find(
        path: &Path,
        names: &[String],
        mapping: &UserColumnMapping,
    ) -> Result<ResolvedColumns, InputError> {
        let missing =
            |role| InputError::NoColumn { path: path.to_owned(), role, found: names.join(", ") };
        let mut found = BTreeMap::new();
        for role in ColumnRole::ALL {
            if let Some(index) = mapping.find_column_index(role, names) {
                found.insert(role, (index, names[index].clone()));
            } else if let Some(wanted) = mapping.0.get(&role) {
                let (path, names) = (path.display(), names.join(", "));
                let problem = format!("{path} has no such column; available columns: {names}");
                return Err(InputError::Map { given: format!("{role}={wanted}"), problem });
            }
        }
        // Without a separate time column, read the whole timestamp from the date column.
        if let Some(date) = found.get(&ColumnRole::Date).cloned()
            && *found.entry(ColumnRole::Time).or_insert(date.clone()) == date
        {
            found.remove(&ColumnRole::Date);
        }
        // If the amount is mapped to a column that is named like a unit price, treat it as the
        // price.
        if let Some((_, name)) = found.get(&ColumnRole::Amount)
            && ColumnRole::Price.common_names().contains(&normalize_column_name(name).as_str())
            && let Some(column) = found.remove(&ColumnRole::Amount)
        {
            found.insert(ColumnRole::Price, column);
        }
        for role in [ColumnRole::Customer, ColumnRole::Time] {
            if !found.contains_key(&role) {
                return Err(missing(role));
            }
        }
        if !found.contains_key(&ColumnRole::Amount) && !found.contains_key(&ColumnRole::Price) {
            return Err(missing(ColumnRole::Amount));
        }
        Ok(ResolvedColumns { found })
    }

    /// Detects from the first row whether the date and the time of day are in separate columns, and
    /// if so maps both.
    pub(super) fn detect_split_date_and_time(
        &mut self,
        names: &[String],
        row: &Row,
        mapping: &UserColumnMapping,
    ) {
        let Some(time) = self.text(row, ColumnRole::Time).filter(|_| !self.has(ColumnRole::Date))
        else {
            return;
        };
        let is_clock = |index: usize| matches!(row.cells.get(index), Some(Cell::Text(text)) if time_of_day(text).is_some());
        let find = |is_wanted: &dyn Fn(usize, &str) -> bool| {
            let index = (0..names.len())
                .find(|index| is_wanted(*index, &normalize_column_name(&names[*index])))?;
            Some((index, names[index].clone()))
        };
        if time_of_day(&time).is_some() {
            let date = ColumnRole::Time
                .common_names()
                .iter()
                .find_map(|known| find(&|index, name| name == *known && !is_clock(index)));
            self.found.extend(date.map(|date| (ColumnRole::Date, date)));
        } else if !time.contains(':') && !mapping.0.contains_key(&ColumnRole::Time) {
            // Look for a time column named like the date column: `order_time` for `order_date`.
            let wanted = normalize_column_name(self.name(ColumnRole::Time))
                .replace("date", "time")
                .replace("data", "hora");
            if let Some(clock) = find(&|index, name| name == wanted && is_clock(index)) {
                let date = self.found.insert(ColumnRole::Time, clock);
                self.found.extend(date.map(|date| (ColumnRole::Date, date)));
            }
        }
    }

    /// Whether the input file has a column for the field `role`.
    pub(super) fn has(&self, role: ColumnRole) -> bool {
        self.found.contains_key(&role)
    }

    /// The header name of the column that is mapped to the field `role`.
    pub(super) fn name(&self, role: ColumnRole) -> &str {
        self.found.get(&role).map_or("", |(_, name)| name)
    }

    /// The row's cell for a field. `None` if the column is missing or the cell is empty.
    pub(super) fn cell<'a>(&self, row: &'a Row, role: ColumnRole) -> Option<&'a Cell> {
        let cell = row.cells.get(self.found.get(&role)?.0);
        cell.filter(|cell| !matches!(cell, Cell::Text(text) if text.is_empty()))
    }

    /// The row's value for the field `role`, as text. `None` if it is missing or empty.
    pub(super) fn text(&self, row: &Row, role: ColumnRole) -> Option<String> {
        let text = match self.cell(row, role)? {
            Cell::Text(text) => text.clone(),
            Cell::Number(number) => number.to_string(),
        };
        // Strip a trailing `.0`, because spreadsheets export numeric IDs as floats, such as
        // 17850.0.
        let whole = text.strip_suffix(".0").filter(|digits| {
            matches!(role, ColumnRole::Customer | ColumnRole::Order)
                && !digits.is_empty()
                && digits.bytes().all(|byte| byte.is_ascii_digit())
        });
        Some(whole.map(str::to_owned).unwrap_or(text))
    }

    /// The date and time of a row, from one column or two.
    pub(super) fn time(&self, row: &Row) -> Option<String> {
        match (self.text(row, ColumnRole::Date), self.text(row, ColumnRole::Time)) {
            (Some(date), Some(time)) => Some(format!("{date} {time}")),
            (date, time) => date.or(time),
        }
    }
}

impl fmt::Display for ResolvedColumns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (role, (_, name))) in self.found.iter().enumerate() {
            write!(f, "{}{role}={name}", if place == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}

/// Lowercases the name, and removes spaces, underscores and other punctuation.
fn normalize_column_name(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_column_mapping_is_rejected_with_the_reason() {
        for (given, expected) in [
            ("customer", "FIELD=COLUMN"),
            ("costumer=a", "expected one of: customer"),
            ("time=", "missing column"),
            ("time=a,time=b", "more than once"),
        ] {
            let error = UserColumnMapping::parse(given).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
