//! Tests of input files: the accepted formats, and the errors for the rest.

use std::io::Write;

use demo::input::{self, DateOrder, DecimalMark, FormatHints, ValidatedInputFile};
use demo::{Analytics, CustomerAction, ShopEvent};
use tempfile::NamedTempFile;

fn temp_file_with(bytes: &[u8]) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    file
}

fn validate_text(text: &str, map: Option<&str>) -> ValidatedInputFile {
    input::validate_and_detect_formats(
        temp_file_with(text.as_bytes()).path(),
        FormatHints { map, ..FormatHints::default() },
    )
    .unwrap()
}

fn parse_events(text: &str, map: Option<&str>) -> Vec<ShopEvent> {
    let file = temp_file_with(text.as_bytes());
    let plan = input::validate_and_detect_formats(
        file.path(),
        FormatHints { map, ..FormatHints::default() },
    )
    .unwrap();
    let events: Vec<ShopEvent> = plan.open_purchase_reader().unwrap().map(Result::unwrap).collect();
    assert_eq!(events.len() as u64, plan.summary.purchases);
    events
}

fn validation_error(text: &str, map: Option<&str>) -> String {
    input::validate_and_detect_formats(
        temp_file_with(text.as_bytes()).path(),
        FormatHints { map, ..FormatHints::default() },
    )
    .unwrap_err()
    .to_string()
}

fn items_and_amount(event: &ShopEvent) -> (Vec<(&str, f64)>, f64) {
    let CustomerAction::Transaction { items, amount } = &event.action else { panic!("{event:?}") };
    (items.iter().map(|item| (item.product.as_str(), item.quantity)).collect(), *amount)
}

const RETAIL: &str = "\
InvoiceNo,StockCode,Description,Quantity,InvoiceDate,UnitPrice,CustomerID,Country
536365,85123A,\"HOLDER, WHITE\",6,12/1/2010 8:26,2.55,17850.0,United Kingdom
536365,71053,METAL LANTERN,6,12/1/2010 8:26,3.39,17850.0,United Kingdom
C536379,D,Discount,-1,12/1/2010 9:41,27.50,14527.0,United Kingdom
536367,84879,BIRD ORNAMENT,32,12/1/2010 8:34,1.69,,France
536367,84880,,1,12/1/2010 8:34,0.0,,France
536370,84881,CLOCK,1,12/13/2010 8:45,10,12583,France
";

#[test]
fn the_online_retail_data_set_is_read_without_a_column_mapping() {
    let events = parse_events(RETAIL, None);
    assert_eq!(events.len(), 3);
    assert_eq!(
        items_and_amount(&events[0]),
        (vec![("HOLDER, WHITE", 6.0), ("METAL LANTERN", 6.0)], 35.64)
    );
    assert_eq!(events[0].customer, "17850");
    assert_eq!(events[0].time_ms, 1_291_191_960_000);
    assert_eq!(events[0].country.as_deref(), Some("United Kingdom"));
    assert_eq!(events[1].customer, "guest-536367");

    let summary = validate_text(RETAIL, None).summary;
    assert_eq!((summary.rows, summary.purchases, summary.returns), (4, 3, 1));
    assert_eq!((summary.without_product, summary.guests), (1, 1));
}

#[test]
fn a_column_of_unit_prices_mapped_to_the_amount_stays_a_unit_price() {
    let map = "customer=CustomerID,time=InvoiceDate,product=Description,quantity=Quantity,\
               amount=UnitPrice";
    assert_eq!(items_and_amount(&parse_events(RETAIL, Some(map))[0]).1, 35.64);
}

#[test]
fn columns_of_any_name_can_be_mapped_and_the_order_id_is_optional() {
    let text = "quem;quando;oque;quanto;total\n\
                ana;2024-05-01 10:00:00;caneca;2;19,80\n\
                ana;2024-05-01 10:00:00;prato;1;30,00\n\
                rui;2024-05-01 10:00:00;prato;1;1.030,50\n";
    let map = "customer=quem,time=quando,product=oque,quantity=quanto,amount=total";
    let events = parse_events(text, Some(map));
    assert_eq!(items_and_amount(&events[0]), (vec![("caneca", 2.0), ("prato", 1.0)], 49.8));
    assert_eq!(items_and_amount(&events[1]), (vec![("prato", 1.0)], 1030.5));
}

#[test]
fn a_file_without_a_product_column_still_yields_purchases() {
    let text = "client,date,total\nana,2024-05-01,5\nrui,2024-05-02,7\n";
    let events = parse_events(text, None);
    assert_eq!(items_and_amount(&events[1]), (vec![("", 1.0)], 7.0));
    assert!(validate_text(text, None).summary.no_products);
    let mut analytics = Analytics::new();
    events.iter().for_each(|event| analytics.observe(event, 0));
    assert_eq!(analytics.report(1.0).top_products, []);
}

#[test]
fn ndjson_is_read_by_its_keys() {
    let text = r#"{"user_id": 7, "timestamp": 1714557600, "product": "mug", "amount": 9.5}

{"product": "mug", "user_id": 8, "amount": "3", "timestamp": 1714557601, "qty": 3, "note": null}
"#;
    let events = parse_events(text, None);
    assert_eq!(events[0].customer, "7");
    assert_eq!(events[1].time_ms, 1_714_557_601_000);
    assert!(!validate_text(text, None).summary.days_only);
    // The `qty` key must be recognized as a column, although the file's first JSON object lacks it.
    assert_eq!(items_and_amount(&events[1]), (vec![("mug", 3.0)], 3.0));
    assert!(
        validation_error(&format!("// sales\n{text}"), None).contains("line 1: not a JSON object")
    );
}

#[test]
fn a_parse_error_names_its_line_and_column() {
    let head = "customer,time,product,quantity,amount\nana,2024-05-01,mug,1,5\n";
    for (row, expected) in [
        ("rui,2024-05-02,mug,two,5\n", ["line 3", "'two'", "quantity"]),
        ("rui,2024-05-02,mug,1,free\n", ["line 3", "'free'", "amount"]),
        ("rui,tomorrow,mug,1,5\n", ["line 3", "'tomorrow'", "time"]),
        ("rui,,mug,1,5\n", ["line 3", "missing time", "time"]),
        ("rui,2024-05-02,mug\n", ["line 3", "3 fields", "5"]),
    ] {
        let error = validation_error(&format!("{head}{row}"), None);
        assert!(expected.iter().all(|part| error.contains(part)), "{error}");
    }
    let broken =
        "{\"customer\":\"a\",\"time\":\"2024-05-01\",\"product\":\"x\",\"amount\":1}\n{oops\n";
    assert!(validation_error(broken, None).contains("line 2: not a JSON object"));
}

#[test]
fn errors_for_missing_columns_and_files_explain_the_fix() {
    let missing = validation_error("a,b\n1,2\n", None);
    assert!(missing.contains("--map customer=COLUMN") && missing.contains("a, b"), "{missing}");
    let unknown =
        validation_error("customer,time,product,amount\na,2024-05-01,x,1\n", Some("time=when"));
    assert!(unknown.contains("no such column"), "{unknown}");
    let gone =
        input::validate_and_detect_formats("no/such/file.csv".as_ref(), FormatHints::default())
            .unwrap_err()
            .to_string();
    assert!(gone.contains("no/such/file.csv"), "{gone}");
}

#[test]
fn files_without_purchases_are_rejected() {
    assert!(validation_error("", None).contains("empty"));
    assert!(validation_error("customer,time,product,amount\n", None).contains("no row"));
    assert!(
        validation_error("customer,time,product,amount\na,2024-05-01,x,-1\n", None)
            .contains("is a return")
    );
}

#[test]
fn a_byte_order_mark_is_skipped_and_another_encoding_is_rejected() {
    let mut bytes = b"\xef\xbb\xbfcustomer,time,product,amount\na,2024-05-01,caf".to_vec();
    let latin_1 = temp_file_with(&[&bytes[..], b"\xe9,2\n"].concat());
    let error = input::validate_and_detect_formats(latin_1.path(), FormatHints::default());
    let error = error.map(drop).unwrap_err().to_string();
    assert!(error.contains("line 2, column 17 is not valid UTF-8"), "{error}");
    bytes.extend_from_slice("é,2\n".as_bytes());
    let file = temp_file_with(&bytes);
    let events: Vec<ShopEvent> =
        input::validate_and_detect_formats(file.path(), FormatHints::default())
            .unwrap()
            .open_purchase_reader()
            .unwrap()
            .map(Result::unwrap)
            .collect();
    assert_eq!(items_and_amount(&events[0]).0, [("café", 1.0)]);
    assert!(
        input::validate_and_detect_formats(file.path(), FormatHints::default())
            .unwrap()
            .summary
            .days_only
    );
}

/// 2024-03-01 00:00 UTC
const MARCH_1_MS: i64 = 1_709_251_200_000;

/// The product, the amount and the minutes after [`MARCH_1_MS`] of each purchase.
fn parse_sales(bytes: &[u8], hints: FormatHints<'_>) -> Vec<(String, f64, i64)> {
    let file = temp_file_with(bytes);
    let sale = |event: Result<ShopEvent, _>| {
        let event = event.unwrap();
        let (items, amount) = items_and_amount(&event);
        (items[0].0.to_owned(), amount, (event.time_ms - MARCH_1_MS) / 60_000)
    };
    input::validate_and_detect_formats(file.path(), hints)
        .unwrap()
        .open_purchase_reader()
        .unwrap()
        .map(sale)
        .collect()
}

#[test]
fn a_sale_is_read_however_the_file_is_laid_out() {
    let (head, row) = ("customer,date,product,amount", "1,2024-03-01,Mug,2.50");
    let tabs = format!("\u{feff}{head}\r\n{row}\r\n").replace(',', "\t");
    let saved: [Vec<u8>; 10] = [
        tabs.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        format!("{head}\r{row}").into(),
        format!("\n{head}\n\n{row}\n  \n,,,\n{head}\n").into(),
        format!("Sales, March; by customer\nDate:,2024-04-01,,\n\n{head}\n{row}\n").into(),
        format!("{head},\n{row}\n").into(),
        format!("{head}\n1, 2024-03-01, \"Mug\", 2.50\n").into(),
        format!("sep=~\n{head}\n{row}\n").replace(',', "~").into(),
        "sep=;\ncustomer;date;product;amount\n1;2024-03-01;Mug;2,50\n".into(),
        "customer;date;product;amount\n1;2024-03-01;Mug;2,50\u{a0}€\n".into(),
        r#"{"customer":1,"date":"2024-03-01","product":"Mug","quantity":2,"price":1.25}"#.into(),
    ];
    for bytes in saved {
        let text = String::from_utf8_lossy(&bytes);
        assert_eq!(parse_sales(&bytes, FormatHints::default()), [("Mug".into(), 2.5, 0)], "{text}");
    }
}

#[test]
fn product_names_keep_non_ascii_characters_and_quotes() {
    let head = "customer,date,product,amount\n1,2024-03-01,";
    for (bytes, name) in [
        ("Children’s mug €".as_bytes(), "Children’s mug €"),
        ("cafe\u{301}\u{a0}mug".as_bytes(), "café mug"),
        (b"5\" nail", "5\" nail"),
        (b"\"a\r\n\r\nb\"", "a\n\nb"),
    ] {
        let bytes = [head.as_bytes(), bytes, b",2\n"].concat();
        assert_eq!(parse_sales(&bytes, FormatHints::default())[0].0, name);
    }
}

#[test]
fn the_decimal_mark_of_a_column_is_inferred_from_all_rows() {
    let amounts = |rows: &[&str], decimal_mark| {
        let rows = rows.iter().enumerate().map(|(id, row)| format!("{id};2024-03-01;{row}\n"));
        let text = format!("customer;date;quantity;price\n{}", rows.collect::<String>());
        let sales =
            parse_sales(text.as_bytes(), FormatHints { decimal_mark, ..FormatHints::default() });
        sales.into_iter().map(|sale| sale.1).collect::<Vec<_>>()
    };
    assert_eq!(amounts(&["1000;0,125", "2;2,50"], None), [125.0, 5.0]);
    assert_eq!(amounts(&["1000;1,125", "2;2,50"], None), [1125.0, 5.0]);
    assert_eq!(amounts(&["1;1,125", "2;2.50"], None), [1125.0, 5.0]);
    assert_eq!(amounts(&["1.000;2,50"], None), [2500.0], "the other column decides");
    assert_eq!(amounts(&["1.5;2,50"], None), [3.75]);
    assert_eq!(amounts(&["1;Rs. 500"], None), [500.0]);
    assert_eq!(amounts(&["1;1.250"], Some(DecimalMark::Point)), [1.25]);
    assert_eq!(amounts(&["1;1.250"], Some(DecimalMark::Comma)), [1250.0]);
    let json = br#"{"customer":1,"date":"2024-03-01","quantity":8,"price":1.125}"#;
    assert_eq!(parse_sales(json, FormatHints::default())[0].1, 9.0);
}

#[test]
fn the_time_format_is_inferred_from_all_rows() {
    let first = |names: &str, times: &[&str], date_order| {
        let rows: String = times.iter().map(|time| format!("1;{time};2\n")).collect();
        let text = format!("customer;{names};amount\n{rows}");
        parse_sales(text.as_bytes(), FormatHints { date_order, ..FormatHints::default() })[0].2
    };
    let morning = 8 * 60 + 26;
    assert_eq!(first("date", &["01.03.2024 08:26:00"], None), morning);
    assert_eq!(first("date", &["3/1/2024 8:26 PM"], None), morning + 12 * 60);
    assert_eq!(first("date", &["1/3/2024 8:26 AM", "13/3/2024 9:00 AM"], None), morning);
    assert_eq!(first("date", &["3/1/2024 8:26", "3/13/2024"], None), morning);
    assert_eq!(first("date", &["1/3/2024 8:26"], Some(DateOrder::DayFirst)), morning);
    assert_eq!(first("date", &["3/3/2024"], None), 2 * 24 * 60);
    for names in ["date;time", "order_date;order_time", "data;hora"] {
        assert_eq!(first(names, &["2024-03-01;08:26"], None), morning, "{names}");
    }
    let apart = "customer,day,at,amount\n1,2024-03-01,08:26,2\n";
    let time_ms = |map| parse_events(apart, Some(map))[0].time_ms - MARCH_1_MS;
    assert_eq!((time_ms("date=day,time=at"), time_ms("date=day")), (morning * 60_000, 0));
}

#[test]
fn assumptions_are_reported() {
    let text = "Sales\ncustomer,date,amount\n1,3/1/2024 8:26 PM,$2\n2,3/1/2024 8:26 PM,€2\n";
    let remarks = validate_text(text, None).summary.remarks.join("\n");
    for expected in ["month/day/year", "$ and €", "1 line above the header"] {
        assert!(remarks.contains(expected), "{remarks}");
    }
}

#[test]
fn ambiguous_and_inconsistent_input_is_rejected_with_its_cause() {
    let endless = format!("2024-03-01;1;\"a\n{}", "b\n".repeat(600_000));
    for (rows, expected) in [
        ("2024-03-01;2;\n\n1;2024-03-01;1,250;", ["line 4", "'1,250'", "--decimal-mark"]),
        ("3/1/2024;2;", ["line 2", "'3/1/2024'", "--date-order"]),
        ("2024-03-01;2,50;\n1;2024-03-01;2.50;", ["line 3", "decimal mark", "'2,50' on line 2"]),
        ("13/1/2024;2;\n1;1/13/2024;2;", ["line 3", "preceding rows", "'13/1/2024' on line 2"]),
        ("2010-12-01;2;\n1;12/1/2010 8:26;2;", ["line 3", "preceding rows", "on line 2"]),
        ("2024-03-01;2;50;", ["line 2", "5 fields", "';'"]),
        ("2024-03-01;2;\"a\n1;2024-03-01;2;b", ["line 2", "quote", "never closed"]),
        (&endless, ["line 2", "quote", "never closed"]),
    ] {
        let error = validation_error(&format!("customer;date;amount;note\n1;{rows}\n"), None);
        assert!(expected.iter().all(|part| error.contains(part)), "{error}");
    }
    assert!(validation_error("PK\x03\x04\x14\0", None).contains("binary file"));
}
