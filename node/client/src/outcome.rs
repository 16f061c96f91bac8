//! The outcome of a conditional write.

/// Whether the condition of a write has held. The compiler warns if a program drops it:
///
/// ```compile_fail
/// #![deny(unused_must_use)]
/// async fn lock(client: chordite_client::Client) -> Result<(), chordite_client::Error> {
///     client.put_if_absent("lock", "token", None).await?;
///     Ok(())
/// }
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use = "nothing was written if the condition did not hold"]
pub enum Outcome<T = ()> {
    /// The condition has held, and the write is stored. A put has its new version here.
    Applied(T),
    /// The condition has not held, and nothing was changed.
    Unmet,
}

impl<T> Outcome<T> {
    /// Whether the condition has held.
    #[must_use]
    pub const fn is_applied(&self) -> bool {
        matches!(self, Self::Applied(_))
    }

    pub(crate) fn of(applied: Option<T>) -> Self {
        applied.map_or(Self::Unmet, Self::Applied)
    }
}
