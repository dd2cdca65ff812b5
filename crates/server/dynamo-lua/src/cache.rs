//! The compiled scripts of one interpreter.

use std::collections::BTreeMap;

use mlua::Function;

/// Applications have some dozen scripts. Only one that puts its data into the text has more.
const SCRIPTS_MAX: usize = 512;

/// The sum of the cached texts: sixteen of the longest. Their compiled form is a few times larger.
const TEXTS_BYTES_MAX: usize = 1 << 20;

/// A compiled script has no upvalues, so it carries nothing from one run to the next.
#[derive(Default)]
pub(crate) struct Cache {
    functions: BTreeMap<Box<[u8]>, Function>,
    bytes: usize,
}

impl Cache {
    pub(crate) fn get(&self, text: &[u8]) -> Option<Function> {
        self.functions.get(text).cloned()
    }

    /// A full cache starts anew. That costs each script in use one compilation, and a hit nothing.
    pub(crate) fn insert(&mut self, text: &[u8], function: Function) {
        if self.functions.len() == SCRIPTS_MAX || self.bytes + text.len() > TEXTS_BYTES_MAX {
            *self = Self::default();
        }
        self.bytes += text.len();
        self.functions.insert(text.into(), function);
    }
}

#[cfg(test)]
mod tests {
    use super::{Cache, SCRIPTS_MAX, TEXTS_BYTES_MAX};

    #[test]
    fn the_cache_stays_within_its_bounds_and_keeps_the_newest_script() {
        let lua = mlua::Lua::new();
        let function = lua.create_function(|_, ()| Ok(())).unwrap();
        for width in [1, 60_000] {
            let mut cache = Cache::default();
            for number in 0..=SCRIPTS_MAX {
                let text = format!("{number}{}", " ".repeat(width));
                cache.insert(text.as_bytes(), function.clone());
                assert!(cache.get(text.as_bytes()).is_some());
                assert!(cache.functions.len() <= SCRIPTS_MAX);
                let bytes: usize = cache.functions.keys().map(|text| text.len()).sum();
                assert!(bytes <= TEXTS_BYTES_MAX);
            }
        }
    }
}
