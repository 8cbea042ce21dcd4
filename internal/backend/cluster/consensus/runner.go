package consensus

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
)

// Network connects a Runner with the other members.
type Network interface {
	// Send sends a message without blocking. The message may be lost.
	Send(*pb.Message)
	// SendSnapshotPart makes another member call Runner.InstallSnapshotPart, and returns the
	// result.
	SendSnapshotPart(ctx context.Context, to uint64, p SnapshotPart) error
}

// Runner drives a member with goroutines and a clock. It is safe for concurrent use, and its
// Records must be too.
type Runner struct {
	member     *Member
	network    Network
	events     chan func(*Member) // functions for the member's goroutine to run
	writes     chan Write         // writes that are waiting for their sync
	written    chan Write         // writes that have been synced
	installing ctxlock.Mutex      // ensures that only one incoming snapshot part is installed at a time
	ctx        context.Context    // canceled when the member stops
	cancel     context.CancelCauseFunc
	goroutines sync.WaitGroup
	status     atomic.Pointer[Status]
	watchdog   watchdog
	// confirmed is the start time of the latest successful proposal or read. Every change that was
	// acknowledged before that time has been applied locally.
	confirmed atomic.Pointer[time.Time]

	// Only the member's goroutine uses these fields.
	waiting map[uint64]chan<- answer // channels of the waiting callers, by proposal ID or read ID
	held    []held                   // answers to proposals that wait for the learners, by ascending log index
}

// held is a delayed answer to a proposal. The answer is delivered once the learners have stored the
// log up to held.index; see learnerIndex.
type held struct {
	index uint64
	id    uint64
	answer
}

// Status returns the member's latest view of its group. It does not block.
func (r *Runner) Status() *Status { return r.status.Load() }

// answer is the result of a proposal or a read.
type answer struct {
	outcomes []Outcome
	err      error
}

// Errors of a Runner.
var (
	// ErrUnknownOutcome means that the changes may or may not have been applied.
	ErrUnknownOutcome = errors.New("the outcome is unknown: the change may have been applied")
	// ErrStopped means that the member has been closed or has failed.
	ErrStopped = errors.New("the member has stopped")
)

const (
	tick = 100 * time.Millisecond
	// maxEvents is the capacity of the event queue of the member's goroutine. maxWrites is the
	// capacity of the queue of writes that wait for the disk.
	maxEvents = 4096
	maxWrites = 256
	// installStep is the number of snapshot records that the member's goroutine stores before it
	// handles messages again.
	installStep = 256
	// markTimeout is how long a diverged member waits for the sync of its divergence mark (see
	// Member.mark).
	markTimeout = 10 * time.Second
	// handOverAfter is how long a leader waits for one disk sync before it transfers the
	// leadership. A leader with a hung disk cannot apply entries, so it soon refuses proposals. It
	// must hand over by itself, because it still sends heartbeats, which keep the other members
	// from starting an election.
	handOverAfter = 10 * time.Second
)

// Run opens a member and runs it until Close is called or the member fails. For a member that has
// diverged, it returns a runner that has already stopped with ErrDiverged.
func Run(cfg Config, network Network) (*Runner, error) {
	m, err := Open(cfg)
	if err != nil {
		return nil, err
	}
	return start(m, network, m.failed), nil
}

// start returns a runner for a member. If failure is not nil, the runner has already stopped, and
// its Err method wraps failure.
func start(m *Member, network Network, failure error) *Runner {
	r := &Runner{
		member: m, network: network, events: make(chan func(*Member), maxEvents), writes: make(chan Write, maxWrites), written: make(chan Write, maxWrites),
		waiting: map[uint64]chan<- answer{}, installing: ctxlock.New(),
	}
	r.status.Store(m.status())
	r.ctx, r.cancel = context.WithCancelCause(context.Background())
	if failure != nil {
		r.stop(failure)
		return r
	}
	r.goroutines.Go(r.run)
	r.goroutines.Go(r.sync)
	r.goroutines.Go(func() { r.watchdog.run(r.ctx.Done()) })
	return r
}

// stop ends the runner because its member has failed.
func (r *Runner) stop(cause error) { r.cancel(fmt.Errorf("%w: %w", ErrStopped, cause)) }

// Diverged stops the member with ErrDiverged, and keeps it stopped across restarts. Call it after
// finding that the member's records differ from the records of the majority. It returns an error if
// the member has already stopped for another reason.
func (r *Runner) Diverged(reason string) error {
	// The error from r.post can be ignored, because Runner.Err reports any failure.
	_ = r.post(r.ctx, func(m *Member) { m.do(func() error { return m.diverge(reason) }) })
	r.goroutines.Wait()
	if err := r.Err(); !errors.Is(err, ErrDiverged) {
		return err
	}
	return nil
}

// RequireEntry stops the member with ErrLostEntries if its log ends before index. The caller gets
// the index from other members, which remember that this member once applied the entry with that
// index. Call RequireEntry before the member receives any message.
func (r *Runner) RequireEntry(ctx context.Context, index uint64) error {
	return r.Do(ctx, func(m *Member) error {
		m.do(func() error {
			if m.log.last() < index {
				return m.loseEntries()
			}
			return nil
		})
		return m.failed
	})
}

// Close stops the member, and waits for its goroutines.
func (r *Runner) Close() {
	r.cancel(ErrStopped)
	r.goroutines.Wait()
}

// Done returns a channel that is closed when the member has stopped.
func (r *Runner) Done() <-chan struct{} { return r.ctx.Done() }

// Err returns nil while the member runs, and then an error that wraps ErrStopped and the cause.
func (r *Runner) Err() error { return context.Cause(r.ctx) }

// Change commits changes as one log entry, and returns the outcome of each. No two changes may
// affect the same record. After ErrTooLarge, nothing has changed. After ErrUnknownOutcome or
// ErrStopped, or if ctx ends, the changes may have been applied already, or may be applied later.
func (r *Runner) Change(ctx context.Context, changes ...Change) ([]Outcome, error) {
	a := r.call(ctx, func(m *Member, id uint64) error { return m.Propose(id, changes...) })
	for _, o := range a.outcomes {
		if o == Replayed {
			return nil, ErrUnknownOutcome
		}
	}
	return a.outcomes, a.err
}

// ReadBarrier waits until the local records include every change that any member acknowledged
// before the call.
func (r *Runner) ReadBarrier(ctx context.Context) error {
	return r.call(ctx, func(m *Member, id uint64) error { m.ReadIndex(id); return nil }).err
}

// ReadBarrierAsOf waits until the local records include every change that was acknowledged before
// t. If a snapshot or a repair has left some records ahead of the applied index, it also waits
// until the member has caught up with them (see inOrder).
//
// Any successful Change or ReadBarrier that started after t already serves as the barrier, and
// saves the round trip to the leader. This is not a lease, because the clock only orders events
// within this process.
func (r *Runner) ReadBarrierAsOf(ctx context.Context, t time.Time) error {
	if c := r.confirmed.Load(); c != nil && c.After(t) && r.member.inOrder(r.Status().Applied) && r.ctx.Err() == nil {
		return nil
	}
	return r.ReadBarrier(ctx)
}

// confirm advances r.confirmed to began, the start time of a successful proposal or read.
func (r *Runner) confirm(began time.Time) {
	for {
		old := r.confirmed.Load()
		if old != nil && !began.After(*old) || r.confirmed.CompareAndSwap(old, &began) {
			return
		}
	}
}

// Do calls f in the member's goroutine, and returns its error. If the member stops meanwhile, Do
// returns while f may still be running.
func (r *Runner) Do(ctx context.Context, f func(*Member) error) error {
	done := make(chan error, 1)
	if err := r.post(ctx, func(m *Member) { done <- f(m) }); err != nil {
		return err
	}
	select {
	case err := <-done:
		return err
	case <-r.ctx.Done():
		return r.Err()
	}
}

// Receive queues a message from another member. It drops the message if the queue is full.
func (r *Runner) Receive(msg *pb.Message) {
	if t := msg.GetType(); (t == pb.MsgApp || t == pb.MsgHeartbeat) && !slices.Contains(r.Status().Conflicts, msg.GetFrom()) {
		r.watchdog.leaderless.Store(0)
	}
	receive := func(m *Member) {
		if msg.GetType() == pb.MsgPreVote { // the sender may have noticed a crash since this member's last tick
			r.checkLeader()
		}
		m.Receive(msg)
	}
	select {
	case r.events <- receive:
	default:
	}
}

// InstallSnapshotPart stores a part of the leader's snapshot. An error does not stop the member.
func (r *Runner) InstallSnapshotPart(ctx context.Context, p SnapshotPart) error {
	if err := r.installing.LockContext(ctx); err != nil {
		return err
	}
	defer r.installing.Unlock()
	if err := r.Err(); err != nil {
		return err
	}
	stored := 0
	for ; len(p.Keys)-stored > installStep; stored += installStep {
		err := r.Do(ctx, func(m *Member) error {
			_, err := m.storeRecords(&p, stored, stored+installStep)
			return err
		})
		if err != nil {
			return err
		}
	}
	applied := r.Status().Applied
	obsolete, err := obsoleteKeys(r.member.log.records, &p)
	if err != nil {
		return err
	}
	return r.Do(ctx, func(m *Member) error {
		// If log entries were applied while obsoleteKeys was scanning the records, its result may
		// be out of date. In that case, install the whole part again with a new scan.
		if m.log.applied.index != applied {
			return m.InstallSnapshotPart(p)
		}
		return m.installPart(&p, stored, obsolete)
	})
}

// RepairRecord calls Member.RepairRecord after waiting until the member has stopped. Use it when
// the member has failed, for example because it could not read the record. For a running member,
// call Member.RepairRecord through Do instead.
func (r *Runner) RepairRecord(k Key, rec Record, index uint64) error {
	r.goroutines.Wait()
	return r.member.RepairRecord(k, rec, index)
}

// call starts a proposal or a read with a new ID, and waits for its answer.
func (r *Runner) call(ctx context.Context, ask func(m *Member, id uint64) error) answer {
	id := rand.Uint64()
	done := make(chan answer, 1)
	began := time.Now()
	err := r.post(ctx, func(m *Member) {
		r.waiting[id] = done
		if err := ask(m, id); err != nil {
			r.answer(id, answer{err: err})
		}
	})
	if err != nil {
		return answer{err: err}
	}
	select {
	case a := <-done:
		if a.err == nil {
			r.confirm(began)
		}
		return a
	case <-r.ctx.Done():
		return answer{err: r.Err()}
	case <-ctx.Done():
		_ = r.post(r.ctx, func(m *Member) {
			delete(r.waiting, id)
			m.Cancel(id)
		})
		return answer{err: context.Cause(ctx)}
	}
}

func (r *Runner) answer(id uint64, a answer) {
	if done := r.waiting[id]; done != nil {
		delete(r.waiting, id)
		done <- a
	}
}

// post queues f for the member's goroutine.
func (r *Runner) post(ctx context.Context, f func(*Member)) error {
	select {
	case r.events <- f:
		return nil
	case <-r.ctx.Done():
		return r.Err()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// run is the member's goroutine.
func (r *Runner) run() {
	ticks := time.NewTicker(tick)
	defer ticks.Stop()
	for {
		select {
		case <-r.ctx.Done():
			return
		case <-ticks.C:
			r.member.Tick()
			r.checkLeader()
			if time.Duration(r.watchdog.syncing.Load())*tick >= handOverAfter {
				r.member.handOver()
			}
		case w := <-r.written:
			r.member.Written(w)
		case f := <-r.events:
			f(r.member)
		}
		for range len(r.events) { // Handle all queued events together, because a batch needs fewer messages and syncs.
			(<-r.events)(r.member)
			r.watchdog.busy.Store(0)
		}
		for range len(r.written) {
			r.member.Written(<-r.written)
		}
		for more := true; more; {
			work, err := r.member.Advance()
			if err != nil {
				r.stop(err)
				r.syncDivergenceMark()
				return
			}
			status := r.member.status()
			if status.IsLeader {
				r.watchdog.leaderless.Store(0)
			}
			// Publish the status first, because callers must see the new status when they get their
			// answers.
			r.status.Store(status)
			more = r.handle(work)
		}
		r.release()
		r.watchdog.busy.Store(0)
	}
}

// syncDivergenceMark waits until the divergence mark is durable, if Member.mark has written one.
// That record keeps a diverged member stopped across restarts. If the sync fails, the member
// detects the conflict again after its next start.
func (r *Runner) syncDivergenceMark() {
	if sync := r.member.divergenceSync; sync != nil {
		ctx, cancel := context.WithTimeout(context.Background(), markTimeout)
		defer cancel()
		_ = sync.Wait(ctx)
	}
}

// handle performs the member's work. It returns true if the member must be advanced again.
func (r *Runner) handle(work Work) (more bool) {
	for _, msg := range work.Send {
		r.network.Send(msg)
	}
	for _, task := range work.Snapshots {
		r.goroutines.Go(func() { r.sendPart(task) })
	}
	for i := 0; i < len(work.Writes); {
		select {
		case r.writes <- work.Writes[i]:
			i++
		case w := <-r.written:
			// Receive finished writes while waiting for room in r.writes. Otherwise, with both
			// channels full, this goroutine and the sync goroutine would wait for each other
			// forever.
			r.member.Written(w)
			more = true
		case <-r.ctx.Done():
			return false
		}
	}
	for _, result := range work.Results {
		r.held = append(r.held, held{r.member.log.applied.index, result.ID, answer{outcomes: result.Outcomes}})
	}
	for _, id := range work.Lost {
		r.answer(id, answer{err: ErrUnknownOutcome})
	}
	for _, id := range work.Reads {
		r.answer(id, answer{})
	}
	return more
}

// release delivers the delayed answers in r.held. It answers a proposal once the learners have
// stored its log entry; see learnerIndex.
func (r *Runner) release() {
	if len(r.held) == 0 {
		return
	}
	limit, n := r.member.learnerIndex(), 0
	for ; n < len(r.held) && r.held[n].index <= limit; n++ {
		r.answer(r.held[n].id, r.held[n].answer)
	}
	r.held = r.held[n:]
}

// sync is the goroutine that waits for the disk.
func (r *Runner) sync() {
	for {
		select {
		case w := <-r.writes:
			if w.Sync != nil {
				r.watchdog.syncing.Store(1)
				err := w.Sync.Wait(r.ctx)
				r.watchdog.syncing.Store(0)
				if err != nil {
					r.stop(err)
					return
				}
			}
			select {
			case r.written <- w:
			case <-r.ctx.Done():
				return
			}
		case <-r.ctx.Done():
			return
		}
	}
}

// sendPart reads one part of a snapshot and sends it.
func (r *Runner) sendPart(task *SnapshotTask) {
	var part SnapshotPart
	err := task.Read(partSize)
	if err == nil {
		err = r.Do(r.ctx, func(m *Member) (err error) {
			part, err = m.SealSnapshotPart(task)
			return err
		})
	}
	if err == nil {
		err = r.network.SendSnapshotPart(r.ctx, task.To, part)
	}
	// The error can be ignored, because r.post fails only after the member has stopped.
	_ = r.post(r.ctx, func(m *Member) { m.ReportSnapshot(task, err) })
}
