//! The macro [`planted_bugs!`](crate::planted_bugs) for planted bugs: deliberate mistakes in the code. A test enables
//! one bug at a time, to prove that the test detects that bug.

/// Declares the planted bugs of a crate, in its module `planted`. The code that contains a bug calls `planted::is` to
/// find out whether the bug is enabled.
///
/// The argument `cfg(...)` is the condition under which a build contains the bugs. If it is true, `plant` enables one
/// bug for the calling thread, and `Bug::ALL` contains all bugs. Otherwise, `is` always returns false, and the compiler
/// removes the mistakes.
///
/// ```
/// mod planted {
///     quorate_failpoint::planted_bugs! {
///         cfg(all()), // This condition is always true.
///         pub enum Bug {
///             /// The sum is too high by one.
///             SumOffByOne,
///         }
///     }
/// }
///
/// fn sum(a: u32, b: u32) -> u32 {
///     a + b + u32::from(planted::is(planted::Bug::SumOffByOne))
/// }
///
/// assert_eq!(sum(1, 2), 3);
/// for bug in planted::Bug::ALL {
///     planted::plant(Some(bug));
///     assert_ne!(sum(1, 2), 3);
/// }
/// ```
#[macro_export]
macro_rules! planted_bugs {
    (cfg($condition:meta), $visible:vis enum Bug { $($(#[$attribute:meta])* $bug:ident,)+ }) => {
        /// A planted bug. The function `is` returns whether a bug is enabled.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        $visible enum Bug {
            $($(#[$attribute])* $bug,)+
        }

        #[cfg($condition)]
        impl Bug {
            /// All planted bugs.
            $visible const ALL: [Bug; [$(Bug::$bug),+].len()] = [$(Bug::$bug),+];
        }

        #[cfg($condition)]
        thread_local! {
            static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
        }

        /// Enables one bug for this thread, in place of the previous one. `None` disables all bugs.
        #[cfg($condition)]
        $visible fn plant(bug: Option<Bug>) {
            PLANTED.set(bug);
        }

        /// Returns true if the bug is enabled.
        #[cfg($condition)]
        pub(crate) fn is(bug: Bug) -> bool {
            PLANTED.get() == Some(bug)
        }

        /// Returns false, because this build contains no bugs.
        #[cfg(not($condition))]
        pub(crate) const fn is(_: Bug) -> bool {
            false
        }
    };
}
