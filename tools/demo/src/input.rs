//! Reads purchases from a user's CSV or NDJSON file. Columns are mapped with `--map`, or recognised
//! by their names.
//!
//! The rows of one order become one purchase. Only purchases are replayed: no clicks or cart
//! additions are generated. The file is read twice: once to validate all of it before the demo
//! starts, and once for the replay.

mod candidates;
mod columns;
mod formats;
mod numbers;
mod rows;
mod times;

use std::path::{Path, PathBuf};

use crate::event::{CustomerAction, LineItem, ShopEvent};

pub use columns::{ColumnRole, UserColumnMapping};
pub use numbers::DecimalMark;
pub use times::DateOrder;

use columns::ResolvedColumns;
use formats::FormatDetector;
use rows::{FileLayout, Row, RowReader};
use times::ParsedTime;

/// The maximum number of items per purchase. A larger order is split.
const ITEMS_MAX: usize = 1000;

/// Why a file cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// The file cannot be opened or read: check its path and permissions.
    #[error("cannot read {path}: {source}")]
    Io {
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The `--map` option is malformed.
    #[error("--map {given}: {problem}")]
    Map {
        /// The rejected `--map` text.
        given: String,
        /// Why the `--map` text is invalid, and what is expected instead.
        problem: String,
    },
    /// The file has no column for a required field. The user can specify one with `--map`.
    #[error(
        "{path}: no column found for the {role}; available columns: {found}. Specify one with \
         --map {role}=COLUMN"
    )]
    NoColumn {
        path: PathBuf,
        /// The required purchase field for which the input file has no column.
        role: ColumnRole,
        /// The available columns.
        found: String,
    },
    /// A row is malformed: correct or remove it.
    #[error("{path}, line {line}: {problem}")]
    Row {
        path: PathBuf,
        /// The line number, counting from 1 and including the header.
        line: u64,
        /// Why the row is malformed.
        problem: String,
    },
    /// The input file contains no purchases to replay.
    #[error("{path} has no purchases: {why}")]
    Empty { path: PathBuf, why: String },
}

/// Format options from the user. Anything unspecified is detected.
#[derive(Debug, Clone, Copy, Default)]
pub struct FormatHints<'a> {
    /// The column mapping from `--map`: `customer=COLUMN,time=COLUMN,...`.
    pub map: Option<&'a str>,
    /// The decimal mark of all numeric columns.
    pub decimal_mark: Option<DecimalMark>,
    /// The day and month order of dates that end with the year.
    pub date_order: Option<DateOrder>,
}

/// A validated input file, with the column mapping and formats needed to replay it.
#[derive(Debug, Clone)]
pub struct ValidatedInputFile {
    path: PathBuf,
    layout: FileLayout,
    columns: ResolvedColumns,
    formats: FormatDetector,
    /// The file's statistics and detected formats.
    pub summary: InputFileSummary,
}

/// The row counts, column mapping and detected formats of an input file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InputFileSummary {
    /// The number of input rows that record a sale.
    pub rows: u64,
    /// The number of purchases, after grouping the rows of each order.
    pub purchases: u64,
    /// The number of rows skipped as product returns, because their quantity or amount is not
    /// positive.
    pub returns: u64,
    /// Whether the input file lacks a product column.
    pub no_products: bool,
    /// The number of input rows skipped because their product cell is empty.
    pub without_product: u64,
    /// The number of input rows without a customer ID. Each order in these rows is assigned its own
    /// guest customer.
    pub guests: u64,
    /// A description of the column mapping.
    pub columns: String,
    /// Whether the timestamps are dates without a time of day.
    pub days_only: bool,
    /// Notes for the user on the text encoding and the number and date formats assumed for the
    /// file.
    pub remarks: Vec<String>,
}

/// Validates a whole input file, and detects its columns and its number and time formats.
pub fn validate_and_detect_formats(
    path: &Path,
    hints: FormatHints<'_>,
) -> Result<ValidatedInputFile, InputError> {
    let mapping = hints.map.map(UserColumnMapping::parse).transpose()?.unwrap_or_default();
    let layout = FileLayout::detect(path, |names| mapping.count_recognized(names))?;
    let mut rows = RowReader::open(path, &layout)?;
    let names = rows.names.clone();
    let mut columns = ResolvedColumns::find(path, &names, &mapping)?;
    if let Some(first) = rows.peek()? {
        columns.detect_split_date_and_time(&names, first, &mapping);
    }
    let mut plan = ValidatedInputFile {
        path: path.to_owned(),
        layout,
        columns,
        formats: FormatDetector::new(hints.decimal_mark, hints.date_order),
        summary: InputFileSummary::default(),
    };
    let no_products = !plan.columns.has(ColumnRole::Product);
    let columns = plan.columns.to_string();
    let mut summary =
        InputFileSummary { columns, no_products, days_only: true, ..InputFileSummary::default() };
    let mut last_order: Option<PurchaseGroupingKey> = None;
    let mut items = 0;
    while let Some(row) = rows.next_row()? {
        let Some(sale) = plan.parse_sale(&row, &mut summary)? else { continue };
        summary.rows += 1;
        items += 1;
        if last_order.as_ref() != Some(&sale.order) || items > ITEMS_MAX {
            summary.purchases += 1;
            items = 1;
            last_order = Some(sale.order);
        }
        summary.days_only &= !sale.time.has_time_of_day;
    }
    if summary.purchases == 0 {
        let left_out = summary.returns + summary.without_product;
        let why = if left_out > 0 {
            format!("every row ({left_out} in total) is a return or has no product")
        } else {
            "there are no rows after the header".to_owned()
        };
        return Err(InputError::Empty { path: path.to_owned(), why });
    }
    let decided = plan.formats.choose_formats(&plan.columns);
    summary.remarks = decided.map_err(|(line, problem)| row_error(path, line, problem))?;
    if let FileLayout::Csv { lines_above_header: lines @ 1.., .. } = plan.layout {
        let lines = util::words::plain_count_with_noun(lines, "line");
        summary.remarks.push(format!("{lines} above the header skipped"));
    }
    plan.summary = summary;
    Ok(plan)
}

fn row_error(path: &Path, line: u64, problem: String) -> InputError {
    InputError::Row { path: path.to_owned(), line, problem }
}

/// The key that groups rows into a purchase: the order ID, or else the customer and the time.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PurchaseGroupingKey {
    Named(String),
    At { customer: String, time: String },
}

struct SaleRow {
    order: PurchaseGroupingKey,
    customer: String,
    time: ParsedTime,
    country: Option<String>,
    item: LineItem,
}

impl ValidatedInputFile {
    /// Starts reading the input file's purchases from the beginning.
    pub fn open_purchase_reader(&self) -> Result<PurchaseReader, InputError> {
        let rows = RowReader::open(&self.path, &self.layout)?;
        Ok(PurchaseReader { plan: self.clone(), rows, pending: None })
    }

    /// Returns `None` if the row is not a sale.
    fn parse_sale(
        &mut self,
        row: &Row,
        summary: &mut InputFileSummary,
    ) -> Result<Option<SaleRow>, InputError> {
        let columns = &self.columns;
        let bad = |problem| row_error(&self.path, row.line, problem);
        let text = |role| columns.text(row, role);
        let mut number =
            |role| self.formats.parse_number_and_narrow(columns, row, role).map_err(bad);

        let product = match text(ColumnRole::Product) {
            Some(product) => product,
            None if !columns.has(ColumnRole::Product) => String::new(),
            None => {
                summary.without_product += 1;
                return Ok(None);
            }
        };
        let quantity = number(ColumnRole::Quantity)?.unwrap_or(1.0);
        let (price, amount) = (number(ColumnRole::Price)?, number(ColumnRole::Amount)?);
        let amount = match (amount, price) {
            (Some(amount), _) => amount,
            (None, Some(price)) => price * quantity,
            (None, None) => {
                return Err(bad("the row has neither an amount nor a price".to_owned()));
            }
        };
        if quantity <= 0.0 || amount <= 0.0 {
            summary.returns += 1;
            return Ok(None);
        }
        let Some(time) = columns.time(row) else {
            return Err(bad(format!("missing time in column {}", columns.name(ColumnRole::Time))));
        };
        let order = text(ColumnRole::Order);
        let customer = text(ColumnRole::Customer).unwrap_or_else(|| {
            summary.guests += 1;
            format!("guest-{}", order.as_deref().unwrap_or(&time))
        });
        let order = match order {
            Some(order) => PurchaseGroupingKey::Named(order),
            None => PurchaseGroupingKey::At { customer: customer.clone(), time: time.clone() },
        };
        let time = self.formats.parse_time_and_narrow(row.line, &time).map_err(bad)?;
        let item = LineItem { product, quantity, price: amount / quantity };
        Ok(Some(SaleRow { order, customer, time, country: text(ColumnRole::Country), item }))
    }
}

/// Reads the purchases of an input file, in file order.
pub struct PurchaseReader {
    plan: ValidatedInputFile,
    rows: RowReader,
    pending: Option<SaleRow>,
}

impl PurchaseReader {
    fn next_sale(&mut self) -> Result<Option<SaleRow>, InputError> {
        if let Some(sale) = self.pending.take() {
            return Ok(Some(sale));
        }
        let mut summary = InputFileSummary::default();
        while let Some(row) = self.rows.next_row()? {
            if let Some(sale) = self.plan.parse_sale(&row, &mut summary)? {
                return Ok(Some(sale));
            }
        }
        Ok(None)
    }

    fn next_purchase(&mut self) -> Result<Option<ShopEvent>, InputError> {
        let Some(first) = self.next_sale()? else { return Ok(None) };
        let mut items = vec![first.item];
        while let Some(sale) = self.next_sale()? {
            if sale.order != first.order || items.len() >= ITEMS_MAX {
                self.pending = Some(sale);
                break;
            }
            items.push(sale.item);
        }
        let sum: f64 = items.iter().map(|item| item.quantity * item.price).sum();
        Ok(Some(ShopEvent {
            time_ms: first.time.unix_ms,
            customer: first.customer,
            session: None,
            country: first.country,
            device: None,
            action: CustomerAction::Transaction {
                items,
                amount: crate::analytics::round_to_cents(sum),
            },
        }))
    }
}

impl Iterator for PurchaseReader {
    type Item = Result<ShopEvent, InputError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_purchase().transpose()
    }
}
