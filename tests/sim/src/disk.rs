//! A disk in memory that carries out the jobs of a shard's log. It keeps the files that a process
//! sees apart from those that are durable. The driver decides which job completes next.
//!
//! The disk guarantees what `storage::wal::disk` says and nothing more. A durable write
//! survives a crash once it has completed. Other data needs a sync of its file that was *submitted*
//! after the write, and names need a sync of the folder. Anything else may survive whole, in
//! sectors, as noise or not at all.
//!
//! It panics when its user breaks the contract: with a write that is not made of blocks, or with
//! two jobs in progress whose order matters.

mod contract;
pub mod crash;
pub mod fault;
mod image;
mod medium;

use harness::random::Dice;
use storage::wal::buffer::Buffer;
use storage::wal::disk::{DiskDone, DiskError, DiskErrorKind, DiskJob, DiskOp};
use storage::wal::names::FileName;
use storage::wal::recovery::FoundFile;

pub use self::contract::describe;
use self::contract::{Shown, assert_blocks, conflict, error};
use self::crash::{CrashChoice, Fate};
use self::fault::{Fault, FaultPlan, Lie};
pub use self::image::DiskImage;
use self::medium::{Data, Effect, FileId, Medium};

/// The folder of one shard on a disk that can lose its power.
#[derive(Clone, Debug)]
pub struct SimDisk {
    /// The files that a process sees.
    visible: Medium,
    /// The files that survive a power cut for certain, before `pending` is applied.
    durable: Medium,
    /// Effects that are in `visible` but not in `durable`, in their order.
    pending: Vec<Pending>,
    flights: Vec<Flight>,
    next_file: u64,
    next_effect: u64,
    submitted: u64,
    revision: u64,
    faults: Vec<FaultPlan>,
    lie: Option<Lie>,
    dice: Dice,
}

#[derive(Clone, Debug)]
struct Pending {
    number: u64,
    effect: Effect,
    state: PendingState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PendingState {
    /// Visible, but not durable before a later sync.
    Loose,
    /// Durable, but an earlier pending effect changes the same bytes or names and has to be applied
    /// first.
    Firm,
    /// Its write or its sync failed. As on Linux, no later sync makes it durable.
    Doomed,
}

/// A job in progress.
#[derive(Clone, Debug)]
struct Flight {
    job: DiskJob,
    number: u64,
    effect: Option<Effect>,
    file: Option<FileId>,
    /// Effects with a smaller number are covered by this sync.
    covers: u64,
}

impl SimDisk {
    /// An empty folder. The seed decides what failed operations leave.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::from_image(DiskImage::default(), seed)
    }

    /// The folder after a crash. Everything in it is durable.
    #[must_use]
    pub fn from_image(image: DiskImage, seed: u64) -> Self {
        let next_file = image.0.names.values().max().map_or(0, |file| file.0 + 1);
        Self {
            visible: image.0.clone(),
            durable: image.0,
            pending: Vec::new(),
            flights: Vec::new(),
            next_file,
            next_effect: 0,
            submitted: 0,
            revision: 0,
            faults: Vec::new(),
            lie: None,
            dice: Dice::new(seed),
        }
    }

    pub fn plan_fault(&mut self, plan: FaultPlan) {
        self.faults.push(plan);
    }

    /// Ends all faults.
    pub fn clear_faults(&mut self) {
        self.faults.clear();
    }

    /// Makes the disk lie from now on.
    pub fn lie(&mut self, lie: Lie) {
        self.lie = Some(lie);
    }

    /// The files that a process finds.
    #[must_use]
    pub fn files(&self) -> Vec<FoundFile> {
        DiskImage(self.visible.clone()).files()
    }

    /// The number of jobs in progress.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.flights.len()
    }

    /// Describes a job in progress.
    #[must_use]
    pub(crate) fn name_of(&self, index: usize) -> String {
        describe(&self.flights[index].job.op)
    }

    /// The number of jobs submitted so far.
    #[must_use]
    pub fn submitted(&self) -> u64 {
        self.submitted
    }

    /// A number that grows whenever the possible results of a crash change.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Starts a job. It ends with [`SimDisk::complete`].
    ///
    /// # Panics
    /// When the job breaks the contract of `DiskOp`, which is a bug of the log.
    pub fn submit(&mut self, job: DiskJob) {
        assert_blocks(&job.op);
        for flight in &self.flights {
            assert!(
                !conflict(&flight.job.op, &job.op),
                "{} while {} is under way",
                describe(&job.op),
                describe(&flight.job.op)
            );
            assert_ne!(flight.job.id, job.id, "a job id is used once");
        }
        let name = match &job.op {
            DiskOp::Rename { from, .. } => Some(*from),
            other => other.file(),
        };
        let file = name.and_then(|name| self.visible.names.get(&name).copied());
        let effect = self.effect_of(&job.op, file);
        self.revision += u64::from(effect.is_some());
        self.flights.push(Flight {
            job,
            number: self.submitted,
            effect,
            file,
            covers: self.next_effect,
        });
        self.submitted += 1;
    }

    /// Completes the job in progress at `index` and returns its result.
    ///
    /// # Panics
    /// When there is no such job.
    pub fn complete(&mut self, index: usize) -> DiskDone {
        let flight = self.flights.remove(index);
        if !matches!(flight.job.op, DiskOp::Read { .. }) {
            self.revision += 1;
        }
        let plans = self.faults.iter();
        let fault = plans
            .filter_map(|plan| plan.fault(flight.number, &flight.job.op))
            .next();
        let id = flight.job.id;
        let result = match fault {
            None => self.do_well(&flight),
            Some(fault) => self.go_wrong(&flight, fault),
        };
        let buffer = match flight.job.op {
            DiskOp::Write { buffer, .. } => Some(buffer),
            DiskOp::Read {
                file,
                offset,
                mut buffer,
            } => {
                self.read(file, offset, &mut buffer, fault);
                Some(buffer)
            }
            _ => None,
        };
        DiskDone { id, result, buffer }
    }

    /// Describes the effects that a crash may keep or lose, one line each. A [`CrashChoice`] has a
    /// fate for each of them.
    #[must_use]
    pub fn loose_effects(&self) -> Vec<String> {
        let pending = self.pending.iter().filter(|it| it.is_loose());
        let pending = pending.map(|pending| format!("{}", Shown(&pending.effect, &self.visible)));
        let flights = self.flights.iter().filter_map(|flight| {
            let effect = flight.effect.as_ref()?;
            Some(format!("{}, under way", Shown(effect, &self.visible)))
        });
        pending.chain(flights).collect()
    }

    /// The number of effects that a crash may keep or lose.
    #[must_use]
    pub fn loose_count(&self) -> usize {
        self.pending.iter().filter(|it| it.is_loose()).count()
            + self
                .flights
                .iter()
                .filter(|flight| flight.effect.is_some())
                .count()
    }

    /// The files on the medium after a power cut. `choice` decides the fate of the effects that
    /// were not durable.
    #[must_use]
    pub fn crash(&self, choice: &CrashChoice) -> DiskImage {
        let mut medium = self.durable.clone();
        let mut loose = 0;
        for pending in &self.pending {
            if pending.is_loose() {
                medium.apply_torn(&pending.effect, choice.fate(loose));
                loose += 1;
            } else {
                medium.apply(&pending.effect);
            }
        }
        for effect in self.flights.iter().filter_map(|it| it.effect.as_ref()) {
            medium.apply_torn(effect, choice.fate(loose));
            loose += 1;
        }
        medium.collect(|_| false);
        DiskImage(medium)
    }

    /// Kills the process. `choice` decides the fate of every job in progress that changes
    /// something, and no result is reported. Effects that are not durable stay in the kernel's
    /// cache.
    pub fn kill(&mut self, choice: &CrashChoice) {
        let flights = std::mem::take(&mut self.flights);
        let effects = flights.into_iter().filter_map(|flight| flight.effect);
        for (at, effect) in effects.enumerate() {
            match (choice.fate(at), effect) {
                (Fate::Lost, _) => {}
                (Fate::Whole, effect) => self.keep(effect, PendingState::Loose),
                (Fate::Torn(seed) | Fate::Garbage(seed), Effect::Data { file, offset, data }) => {
                    let bytes = Dice::new(seed).below(data.len() / SECTOR + 1) * SECTOR;
                    let data = data.front(bytes);
                    self.keep(Effect::Data { file, offset, data }, PendingState::Loose);
                }
                (_, effect) => self.keep(effect, PendingState::Loose),
            }
        }
        self.revision += 1;
    }

    /// Prepares for a new process, which reads the disk and not the kernel's cache. It does not
    /// find data whose sync failed, although the cache still holds it.
    pub fn forget_doomed(&mut self) {
        self.pending
            .retain(|pending| pending.state != PendingState::Doomed);
        self.visible = self.durable.clone();
        for pending in &self.pending {
            self.visible.apply(&pending.effect);
        }
        self.revision += 1;
    }

    /// The number of jobs in progress that change something. [`SimDisk::kill`] needs a fate for
    /// each of them.
    #[must_use]
    pub fn flying_effects(&self) -> usize {
        self.flights
            .iter()
            .filter(|flight| flight.effect.is_some())
            .count()
    }

    /// The change that a successful job makes. Reads and syncs make none.
    fn effect_of(&mut self, op: &DiskOp, file: Option<FileId>) -> Option<Effect> {
        Some(match op {
            DiskOp::Create { file: name } => match file {
                Some(file) => Effect::Truncate { file },
                None => {
                    let file = FileId(self.next_file);
                    self.next_file += 1;
                    Effect::Link { name: *name, file }
                }
            },
            DiskOp::Zero { offset, bytes, .. } => Effect::Data {
                file: file?,
                offset: *offset,
                data: Data::Zeros(*bytes),
            },
            DiskOp::Write { offset, buffer, .. } => Effect::Data {
                file: file?,
                offset: *offset,
                data: Data::Bytes(buffer.as_bytes().into()),
            },
            DiskOp::Rename { from, to } => Effect::Rename {
                from: *from,
                to: *to,
                file: file?,
            },
            DiskOp::Remove { file: name } => Effect::Unlink {
                name: *name,
                file: file?,
            },
            DiskOp::Sync { .. } | DiskOp::SyncFolder | DiskOp::Read { .. } => return None,
        })
    }

    fn do_well(&mut self, flight: &Flight) -> Result<u64, DiskError> {
        let op = &flight.job.op;
        if flight.file.is_none() && !matches!(op, DiskOp::Create { .. } | DiskOp::SyncFolder) {
            return Err(error(DiskErrorKind::Broken, op, "no such file"));
        }
        match op {
            DiskOp::Sync { .. } => {
                if self.lie != Some(Lie::SyncIgnored) {
                    let file = flight.file;
                    self.settle(PendingState::Firm, flight.covers, |effect| {
                        !effect.is_name() && Some(effect.file()) == file
                    });
                }
                Ok(0)
            }
            DiskOp::SyncFolder => {
                if self.lie != Some(Lie::FolderSyncIgnored) {
                    self.settle(PendingState::Firm, flight.covers, Effect::is_name);
                }
                Ok(0)
            }
            DiskOp::Write {
                buffer, is_durable, ..
            } => {
                let effect = flight.effect.clone().expect("its file is there");
                self.write(effect, *is_durable);
                Ok(buffer.len() as u64)
            }
            DiskOp::Read {
                file,
                offset,
                buffer,
            } => {
                let bytes = self
                    .visible
                    .file(*file)
                    .map_or(0, |(_, content)| content.bytes());
                Ok(bytes.saturating_sub(*offset).min(buffer.len() as u64))
            }
            _ => {
                let bytes = match op {
                    DiskOp::Zero { bytes, .. } => *bytes,
                    _ => 0,
                };
                if let Some(effect) = flight.effect.clone() {
                    self.keep(effect, PendingState::Loose);
                }
                Ok(bytes)
            }
        }
    }

    /// Carries out a write that is reported as successful. A lying disk writes less than it
    /// reports.
    fn write(&mut self, effect: Effect, is_durable: bool) {
        let state = if is_durable {
            PendingState::Firm
        } else {
            PendingState::Loose
        };
        match self.lie {
            Some(Lie::DurableWriteLost(of)) if is_durable && self.dice.one_in(of) => {
                self.keep(effect, PendingState::Loose);
            }
            Some(Lie::ShortReportedFull(of)) if self.dice.one_in(of) => {
                let Effect::Data { file, offset, data } = effect else {
                    return;
                };
                let data = data.front(data.len() / 2);
                self.keep(Effect::Data { file, offset, data }, state);
            }
            _ => self.keep(effect, state),
        }
    }

    fn go_wrong(&mut self, flight: &Flight, fault: Fault) -> Result<u64, DiskError> {
        let op = &flight.job.op;
        let kind = match (fault, &flight.effect) {
            (Fault::FlippedBit, _) => return self.do_well(flight),
            (Fault::ShortWrite, Some(Effect::Data { file, offset, data })) => {
                let (file, offset, bytes) = (*file, *offset, self.dice.below(data.len()));
                let data = data.front(bytes);
                let is_durable = matches!(
                    op,
                    DiskOp::Write {
                        is_durable: true,
                        ..
                    }
                );
                self.write(Effect::Data { file, offset, data }, is_durable);
                return Ok(bytes);
            }
            (Fault::ShortWrite, _) => DiskErrorKind::Interrupted,
            (Fault::Error(kind), _) => kind,
        };
        if kind != DiskErrorKind::Interrupted {
            self.fail_partly(flight, kind);
        }
        Err(error(kind, op, "injected"))
    }

    /// Leaves the traces of a failed job. A write may leave some of its bytes, and a change of a
    /// name may take effect. After a failed sync of a file, the kernel takes the pages for clean
    /// and never writes them. After a failed sync of the folder, names can still be synchronised: a
    /// file system does not forget its own data unless it stops for good.
    fn fail_partly(&mut self, flight: &Flight, kind: DiskErrorKind) {
        match (&flight.job.op, flight.effect.clone()) {
            (DiskOp::Sync { .. }, _) => {
                let file = flight.file;
                self.settle(PendingState::Doomed, flight.covers, |effect| {
                    !effect.is_name() && Some(effect.file()) == file
                });
            }
            (op, Some(Effect::Data { file, offset, data })) => {
                let bytes = self.dice.below(data.len() / SECTOR + 1) * SECTOR;
                let data = data.front(bytes);
                // A durable write bypasses the cache: its bytes are on the medium if they can be
                // read.
                let state = match op {
                    DiskOp::Write {
                        is_durable: true, ..
                    } => PendingState::Firm,
                    _ => PendingState::Doomed,
                };
                self.keep(Effect::Data { file, offset, data }, state);
            }
            (_, Some(effect)) if kind == DiskErrorKind::Broken && self.dice.one_in(2) => {
                self.keep(effect, PendingState::Doomed);
            }
            _ => {}
        }
    }

    /// Makes an effect visible.
    fn keep(&mut self, effect: Effect, state: PendingState) {
        self.visible.apply(&effect);
        let number = self.next_effect;
        self.next_effect += 1;
        self.pending.push(Pending {
            number,
            effect,
            state,
        });
        self.fold();
    }

    /// Changes the state of the loose effects that were there when a sync was submitted.
    fn settle(&mut self, state: PendingState, covers: u64, is_meant: impl Fn(&Effect) -> bool) {
        for pending in &mut self.pending {
            let is_loose = pending.state == PendingState::Loose;
            if is_loose && pending.number < covers && is_meant(&pending.effect) {
                pending.state = state;
            }
        }
        self.fold();
    }

    /// Moves firm effects to `durable`, unless an earlier pending effect changes the same bytes or
    /// names.
    fn fold(&mut self) {
        let mut at = 0;
        while at < self.pending.len() {
            let (before, rest) = self.pending.split_at(at);
            let effect = &rest[0].effect;
            let is_free = before
                .iter()
                .all(|earlier| !earlier.effect.interferes(effect));
            if rest[0].state == PendingState::Firm && is_free {
                let folded = self.pending.remove(at);
                self.durable.apply(&folded.effect);
            } else {
                at += 1;
            }
        }
        self.forget();
    }

    /// Drops files that have no name, neither now nor after any crash.
    fn forget(&mut self) {
        let names = |medium: &Medium| medium.names.values().copied().collect::<Vec<_>>();
        let mut named = names(&self.visible);
        named.extend(names(&self.durable));
        named.extend(self.flights.iter().filter_map(|flight| flight.file));
        let effects = self.pending.iter().map(|pending| &pending.effect);
        named.extend(effects.filter(|it| it.is_name()).map(Effect::file));
        let is_named = |file: FileId| named.contains(&file);
        self.pending
            .retain(|pending| is_named(pending.effect.file()));
        self.durable.collect(is_named);
        self.visible.collect(is_named);
    }

    fn read(&mut self, file: FileName, offset: u64, buffer: &mut Buffer, fault: Option<Fault>) {
        let Some((_, content)) = self.visible.file(file) else {
            return;
        };
        let bytes = content.read(offset, buffer.as_mut_bytes());
        if fault == Some(Fault::FlippedBit) && bytes > 0 {
            let byte = self.dice.below(bytes);
            buffer.as_mut_bytes()[medium::at(byte)] ^= 1 << self.dice.below(8);
        }
    }
}

impl Pending {
    fn is_loose(&self) -> bool {
        self.state != PendingState::Firm
    }
}

const SECTOR: u64 = 512;

#[cfg(test)]
mod tests;
