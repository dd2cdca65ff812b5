//! The arguments of `index` and `find`.

use std::num::NonZeroUsize;

use clap::{Args, Subcommand};
use dynamo_client::{Bucket, Order, Scalar};

use super::{ReadArguments, bucket, keys};
use crate::output;

/// `dynamo index`.
#[derive(Debug, Subcommand)]
pub enum IndexCommand {
    /// Creates an index on fields of a bucket's JSON values, and waits until it answers queries.
    ///
    /// It is safe to run the command again. If you interrupt it, the nodes continue the build.
    Create {
        /// The bucket.
        #[arg(value_parser = bucket)]
        bucket: Bucket,
        /// The name of the index.
        name: String,
        /// One to three dotted paths, such as address.city. One may end in `[]`, which indexes each element of an
        /// array.
        #[arg(required = true, value_name = "FIELD")]
        fields: Vec<String>,
        /// Returns as soon as the definition is stored.
        #[arg(long)]
        no_wait: bool,
    },
    /// Drops an index. The bucket's objects stay.
    Drop {
        /// The bucket.
        #[arg(value_parser = bucket)]
        bucket: Bucket,
        /// The name of the index.
        name: String,
    },
    /// Lists the indexes of a bucket, or of all buckets.
    List {
        /// The bucket.
        #[arg(value_parser = bucket)]
        bucket: Option<Bucket>,
        /// Prints a JSON object per index.
        #[arg(long)]
        json: bool,
    },
}

/// `dynamo find`.
#[derive(Debug, Args)]
#[command(allow_negative_numbers = true)]
pub struct FindArguments {
    /// The bucket.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// The name of the index.
    pub index: String,
    /// The values of the index's leading fields.
    #[arg(value_name = "VALUE", value_parser = scalar)]
    pub equal: Vec<Scalar>,
    /// The inclusive lower bound of the next field, in both orders.
    #[arg(long, value_name = "VALUE", value_parser = scalar)]
    pub from: Option<Scalar>,
    /// The exclusive upper bound of the next field, in both orders.
    #[arg(long, value_name = "VALUE", value_parser = scalar)]
    pub below: Option<Scalar>,
    /// Finds only objects whose next field begins with this text.
    #[arg(long, value_name = "TEXT")]
    pub prefix: Option<String>,
    /// The order of the results, by their fields and then by their keys.
    #[arg(long, value_parser = keys::order(), default_value = "asc")]
    pub order: Order,
    /// Prints at most this many results.
    #[arg(long, value_name = "COUNT")]
    pub limit: Option<NonZeroUsize>,
    /// Prints a JSON object per result, with its key, its matching fields, its context and its siblings.
    #[arg(long)]
    pub json: bool,
    /// Options of the requests.
    #[command(flatten)]
    pub read: ReadArguments,
}

/// Reads a JSON number, boolean or string. Any other text is a string as it stands.
fn scalar(text: &str) -> Result<Scalar, std::convert::Infallible> {
    let json = Scalar::from_json(text).filter(|_| text.trim() == text);
    if json.is_none() && resembles_number(text) {
        output::note(&format!(
            "warning: {text} is not a number that JSON and an index allow, so it matches only \
             strings; write '\"{text}\"' to avoid this warning"
        ));
    }
    Ok(json.unwrap_or_else(|| text.into()))
}

fn resembles_number(text: &str) -> bool {
    text.parse::<f64>().is_ok() && text.contains(|it: char| it.is_ascii_digit())
}
