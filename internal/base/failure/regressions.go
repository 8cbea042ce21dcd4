package failure

import (
	"encoding/binary"
	"hash/crc64"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// maxHabits is the number of slots in Regressions.
	maxHabits = 8192
	// ways is how many slots a habit can occupy, as in a set-associative cache.
	ways = 8
	// habitDays is how many days after its last success a habit is forgotten.
	habitDays = 7
)

// A slot holds a Habit, the day of its last success, and three flags.
const (
	failingFlag = 1 << 0 // it has failed since its last success
	suspectFlag = 1 << 1 // something may have broken it since its last success
	dayShift    = 2
	dayMask     = 1<<15 - 1
	changedFlag = 1 << 17 // the rules that judge it have changed since its last success
	habitShift  = 18
	habitMask   = ^uint64(1<<habitShift - 1)
)

// Habit identifies something that clients do repeatedly, such as one user's pulls from one
// repository. It is a hash that is the same in every process.
type Habit uint64

var crcTable = crc64.MakeTable(crc64.ECMA)

// HabitOf returns the Habit that a list of texts describes. They must not contain a secret.
func HabitOf(texts ...string) Habit {
	var sum uint64
	for _, text := range texts {
		sum = crc64.Update(sum, crcTable, []byte(text))
		sum = crc64.Update(sum, crcTable, []byte{0})
	}
	return Habit(sum & habitMask)
}

// Regressions counts the failures of habits that have worked before. It is for failures that look
// like a client's mistake. It is safe for concurrent use, and its size is fixed.
type Regressions struct {
	slots     [maxHabits]atomic.Uint64
	isUnsaved atomic.Bool
	table     *Table // the Class of an entry is its Habit
}

// NewRegressions returns Regressions that know the habits in a snapshot, which may be empty or
// damaged. These habits are suspect, because the restart may have broken them.
func NewRegressions(limits Limits, snapshot []byte) *Regressions {
	r := &Regressions{table: NewTable(limits)}
	for ; len(snapshot) >= 8; snapshot = snapshot[8:] {
		value := binary.BigEndian.Uint64(snapshot)
		r.slot(Habit(value & habitMask)).Store(value&^failingFlag | suspectFlag)
	}
	return r
}

// SetLimits replaces the limits.
func (r *Regressions) SetLimits(limits Limits) { r.table.SetLimits(limits) }

// slot returns the slot that holds a habit, or else the least recently used one of its set.
func (r *Regressions) slot(h Habit) *atomic.Uint64 {
	set := r.slots[h>>habitShift%(maxHabits/ways)*ways:][:ways]
	oldest := &set[0]
	for i := range set {
		value := set[i].Load()
		if Habit(value&habitMask) == h {
			return &set[i]
		}
		if value>>dayShift&dayMask < oldest.Load()>>dayShift&dayMask {
			oldest = &set[i]
		}
	}
	return oldest
}

func dayOf(t time.Time) uint16 { return uint16(t.Unix()/(24*60*60)) & dayMask }

// lookUp returns the content of a habit's slot, and whether the habit has worked recently.
func (r *Regressions) lookUp(h Habit) (value uint64, hasWorked bool) {
	value = r.slot(h).Load()
	age := (dayOf(time.Now()) - uint16(value>>dayShift)) & dayMask
	return value, Habit(value&habitMask) == h && age <= habitDays
}

// Knows reports whether a habit has ever worked, and has not been displaced since.
func (r *Regressions) Knows(h Habit) bool { return Habit(r.slot(h).Load()&habitMask) == h }

// Succeed records a success at the time now, and ends the habit's failures. It takes no lock.
func (r *Regressions) Succeed(h Habit, now time.Time) {
	value := uint64(h) | uint64(dayOf(now))<<dayShift
	if slot := r.slot(h); slot.Load() != value {
		slot.Store(value)
		r.isUnsaved.Store(true)
	}
}

// Fail records a failure, unless the habit has not worked recently. The texts are those of Failure.
func (r *Regressions) Fail(h Habit, cause, message string) {
	value, hasWorked := r.lookUp(h)
	if !hasWorked {
		return
	}
	class := strconv.FormatUint(uint64(h), 10)
	if value&failingFlag == 0 {
		r.table.Succeed(class, 0) // A success has interrupted the earlier failures.
		r.slot(h).CompareAndSwap(value, value|failingFlag)
	}
	r.table.Fail(Failure{Key: Key{Class: class, Cause: cause}, Message: message})
}

// Suspect records that something other than a client may have broken a habit; see FailIfSuspect.
func (r *Regressions) Suspect(h Habit) { r.setFlag(h, suspectFlag) }

func (r *Regressions) setFlag(h Habit, flag uint64) {
	if value, hasWorked := r.lookUp(h); hasWorked {
		r.slot(h).CompareAndSwap(value, value|flag)
	}
}

// RulesChanged records that the rules that judge all habits have changed; see FailIfRulesChanged.
func (r *Regressions) RulesChanged() {
	for i := range r.slots {
		r.setFlag(Habit(r.slots[i].Load()&habitMask), changedFlag)
	}
	r.isUnsaved.Store(true)
}

// FailIfRulesChanged is like Fail for a refusal that is a rule's purpose. It does nothing if the
// habit has worked under the current rules.
func (r *Regressions) FailIfRulesChanged(h Habit, cause, message string) {
	if value, _ := r.lookUp(h); value&changedFlag != 0 {
		r.Fail(h, cause, message)
	}
}

// HasWorked reports whether a habit has worked recently.
func (r *Regressions) HasWorked(h Habit) bool {
	_, hasWorked := r.lookUp(h)
	return hasWorked
}

// Forget records that a habit was ended on purpose.
func (r *Regressions) Forget(h Habit) {
	if value, hasWorked := r.lookUp(h); hasWorked {
		r.slot(h).CompareAndSwap(value, 0)
		r.isUnsaved.Store(true)
	}
}

// FailIfSuspect is like Fail for a habit that clients can end themselves, as by deleting an image.
// Unless the habit is suspect, it assumes that they did, and forgets the habit.
func (r *Regressions) FailIfSuspect(h Habit, cause, message string) {
	if value, _ := r.lookUp(h); value&suspectFlag == 0 {
		r.Forget(h)
	}
	r.Fail(h, cause, message)
}

// Persistent returns the persistent failures of the habits that have not worked since.
func (r *Regressions) Persistent() []Entry {
	return slices.DeleteFunc(r.table.Entries(), func(e Entry) bool {
		h, _ := strconv.ParseUint(e.Class, 10, 64)
		value, hasWorked := r.lookUp(Habit(h))
		return !e.IsPersistent || !hasWorked || value&failingFlag == 0
	})
}

// Snapshot returns the known habits for NewRegressions, unless they are unchanged since the last
// call.
func (r *Regressions) Snapshot() (snapshot []byte, hasChanged bool) {
	if !r.isUnsaved.Swap(false) {
		return nil, false
	}
	for i := range r.slots {
		if value := r.slots[i].Load(); value != 0 {
			snapshot = binary.BigEndian.AppendUint64(snapshot, value)
		}
	}
	return snapshot, true
}
