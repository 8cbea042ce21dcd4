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
)

// Network reaches the other members.
type Network interface {
	// Send sends a message, or loses it. It does not wait.
	Send(*pb.Message)
	// SendSnapshotPart has another member call Runner.InstallSnapshotPart.
	SendSnapshotPart(ctx context.Context, to uint64, p SnapshotPart) error
}

// Runner runs a member. It is safe for concurrent use, as its Records must be.
type Runner struct {
	member   *Member
	network  Network
	events   chan func(*Member)
	writes   chan Write // to sync
	written  chan Write // synced
	life     context.Context
	end      context.CancelCauseFunc
	all      sync.WaitGroup
	status   atomic.Pointer[Status]
	watchdog watchdog
	// confirmed is when the latest successful call began: all that was acknowledged before is applied.
	confirmed atomic.Pointer[time.Time]
	// waiting are the calls that wait for a proposal or a read, by its id. Only the goroutine of the
	// member uses it.
	waiting map[uint64]chan<- answer
	// installing admits one incoming snapshot part at a time.
	installing chan struct{}
	held       []held // in the order of their indexes
}

// held is an answer that waits for the copies of the records up to an index.
type held struct {
	index uint64
	id    uint64
	answer
}

// Status returns what the member knows; it waits for nothing.
func (r *Runner) Status() *Status { return r.status.Load() }

// answer ends a call.
type answer struct {
	outcomes []Outcome
	err      error
}

// Errors of a Runner.
var (
	// ErrUnknownOutcome means that the changes were made, or will be, or not.
	ErrUnknownOutcome = errors.New("the result is unknown: the change may have been applied")
	// ErrStopped means that the member runs no more.
	ErrStopped = errors.New("the member has stopped")
)

const (
	tick = 100 * time.Millisecond
	// maxEvents bounds what waits for the member, and maxWrites what waits for its disk.
	maxEvents = 4096
	maxWrites = 256
	// markTimeout bounds the wait for the sync of the divergence mark.
	markTimeout = 10 * time.Second
)

// Run opens a member and runs it until Close, or until its storage fails.
func Run(cfg Config, network Network) (*Runner, error) {
	m, err := Open(cfg)
	if err != nil {
		return nil, err
	}
	r := &Runner{
		member: m, network: network, events: make(chan func(*Member), maxEvents), writes: make(chan Write, maxWrites), written: make(chan Write, maxWrites),
		waiting: map[uint64]chan<- answer{}, installing: make(chan struct{}, 1),
	}
	r.status.Store(m.status())
	r.life, r.end = context.WithCancelCause(context.Background())
	if m.failed != nil {
		r.stop(m.failed)
		return r, nil
	}
	r.all.Go(r.run)
	r.all.Go(r.sync)
	r.all.Go(func() { r.watchdog.run(r.life.Done()) })
	return r, nil
}

// stop ends the runner because its member has failed.
func (r *Runner) stop(cause error) { r.end(fmt.Errorf("%w: %w", ErrStopped, cause)) }

// Diverged stops the member with ErrDiverged, also after later restarts. It is for callers that have found the
// member's records to differ from the majority's. It returns an error if the member has stopped for another reason.
func (r *Runner) Diverged(reason string) error {
	_ = r.post(r.life, func(m *Member) { m.do(func() error { return m.diverge(reason) }) }) // Err reports a failure.
	r.all.Wait()
	if err := r.Err(); !errors.Is(err, ErrDiverged) {
		return err
	}
	return nil
}

// Close stops the member.
func (r *Runner) Close() {
	r.end(ErrStopped)
	r.all.Wait()
}

// Done is closed when the member has stopped.
func (r *Runner) Done() <-chan struct{} { return r.life.Done() }

// Err returns why the member has stopped; nil while it runs.
func (r *Runner) Err() error { return context.Cause(r.life) }

// Change makes changes of different records, and returns what became of each. After ErrUnknownOutcome, or the
// end of ctx, they may have been made, or still will be.
func (r *Runner) Change(ctx context.Context, changes ...Change) ([]Outcome, error) {
	a := r.call(ctx, func(m *Member, id uint64) error { return m.Propose(id, changes...) })
	for _, o := range a.outcomes {
		if o == Replayed {
			return nil, ErrUnknownOutcome
		}
	}
	return a.outcomes, a.err
}

// ReadBarrier returns when the records contain all that was acknowledged before the call, anywhere.
func (r *Runner) ReadBarrier(ctx context.Context) error {
	return r.call(ctx, func(m *Member, id uint64) error { m.ReadIndex(id); return nil }).err
}

// ReadBarrierAsOf returns when the records contain everything acknowledged before t, and reads are
// monotonic. It skips the round trip if a Change or ReadBarrier that started after t has succeeded.
// This is not a lease: the clock only orders events within this process.
func (r *Runner) ReadBarrierAsOf(ctx context.Context, t time.Time) error {
	if c := r.confirmed.Load(); c != nil && c.After(t) && r.member.inOrder(r.Status().Applied) && r.life.Err() == nil {
		return nil
	}
	return r.ReadBarrier(ctx)
}

// confirm notes that a call has succeeded.
func (r *Runner) confirm(began time.Time) {
	for {
		old := r.confirmed.Load()
		if old != nil && !began.After(*old) || r.confirmed.CompareAndSwap(old, &began) {
			return
		}
	}
}

// Do calls f with the member, between two events, and returns its error. After another error, f may still
// be running.
func (r *Runner) Do(ctx context.Context, f func(*Member) error) error {
	done := make(chan error, 1)
	if err := r.post(ctx, func(m *Member) { done <- f(m) }); err != nil {
		return err
	}
	select {
	case err := <-done:
		return err
	case <-r.life.Done():
		return r.Err()
	}
}

// Receive passes a message of another member on, or loses it.
func (r *Runner) Receive(msg *pb.Message) {
	if t := msg.GetType(); (t == pb.MsgApp || t == pb.MsgHeartbeat) && !slices.Contains(r.Status().Conflicts, msg.GetFrom()) {
		r.watchdog.leaderless.Store(0)
	}
	select {
	case r.events <- func(m *Member) { m.Receive(msg) }:
	default:
	}
}

// InstallSnapshotPart stores a piece of the records of another member.
func (r *Runner) InstallSnapshotPart(ctx context.Context, p SnapshotPart) error {
	select {
	case r.installing <- struct{}{}:
		defer func() { <-r.installing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := r.Err(); err != nil {
		return err
	}
	applied := r.Status().Applied
	obsolete, err := obsoleteKeys(r.member.log.records, &p)
	if err != nil {
		return err
	}
	return r.Do(ctx, func(m *Member) error {
		if m.log.applied.index != applied { // Entries have changed the records during the scan.
			return m.InstallSnapshotPart(p)
		}
		return m.installPart(&p, obsolete)
	})
}

// RepairRecord is Member.RepairRecord for a member that has stopped.
func (r *Runner) RepairRecord(k Key, rec Record, index uint64) error {
	r.all.Wait()
	return r.member.RepairRecord(k, rec, index)
}

// call has the member ask for something, and waits for the answer.
func (r *Runner) call(ctx context.Context, ask func(m *Member, id uint64) error) answer {
	id, done, began := rand.Uint64(), make(chan answer, 1), time.Now()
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
	case <-r.life.Done():
		return answer{err: r.Err()}
	case <-ctx.Done():
		_ = r.post(r.life, func(m *Member) {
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

// post has the goroutine of the member call f.
func (r *Runner) post(ctx context.Context, f func(*Member)) error {
	select {
	case r.events <- f:
		return nil
	case <-r.life.Done():
		return r.Err()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// run is the goroutine of the member.
func (r *Runner) run() {
	ticks := time.NewTicker(tick)
	defer ticks.Stop()
	for {
		select {
		case <-r.life.Done():
			return
		case <-ticks.C:
			r.member.Tick()
		case w := <-r.written:
			r.member.Written(w)
		case f := <-r.events:
			f(r.member)
		}
		for range len(r.events) { // together they need fewer messages and syncs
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
			r.status.Store(status) // before anybody hears that it is up to date
			more = r.handle(work)
		}
		r.release()
		r.watchdog.busy.Store(0)
	}
}

// syncDivergenceMark waits until the mark of a member that has just diverged is durable. If that fails, the member
// finds the conflict again after its next start.
func (r *Runner) syncDivergenceMark() {
	if sync := r.member.divergenceSync; sync != nil {
		ctx, cancel := context.WithTimeout(context.Background(), markTimeout)
		defer cancel()
		_ = sync.Wait(ctx)
	}
}

// handle does what the member asks for. It returns true if the member has more to do.
func (r *Runner) handle(work Work) (more bool) {
	for _, msg := range work.Send {
		r.network.Send(msg)
	}
	for _, task := range work.Snapshots {
		r.all.Go(func() { r.sendPart(task) })
	}
	for i := 0; i < len(work.Writes); {
		select {
		case r.writes <- work.Writes[i]:
			i++
		case w := <-r.written: // or both would wait for each other
			r.member.Written(w)
			more = true
		case <-r.life.Done():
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

// release gives the answers that wait for no copy any more.
func (r *Runner) release() {
	if len(r.held) == 0 {
		return
	}
	copied, n := r.member.copied(), 0
	for ; n < len(r.held) && r.held[n].index <= copied; n++ {
		r.answer(r.held[n].id, r.held[n].answer)
	}
	r.held = r.held[n:]
}

// sync waits for the disk.
func (r *Runner) sync() {
	for {
		select {
		case w := <-r.writes:
			if w.Sync != nil {
				r.watchdog.syncing.Store(1)
				err := w.Sync.Wait(r.life)
				r.watchdog.syncing.Store(0)
				if err != nil {
					r.stop(err)
					return
				}
			}
			select {
			case r.written <- w:
			case <-r.life.Done():
				return
			}
		case <-r.life.Done():
			return
		}
	}
}

// sendPart reads one part of a snapshot and sends it.
func (r *Runner) sendPart(task *SnapshotTask) {
	var part SnapshotPart
	err := task.Read(partSize)
	if err == nil {
		err = r.Do(r.life, func(m *Member) (err error) {
			part, err = m.SealSnapshotPart(task)
			return err
		})
	}
	if err == nil {
		err = r.network.SendSnapshotPart(r.life, task.To, part)
	}
	_ = r.post(r.life, func(m *Member) { m.ReportSnapshot(task, err) }) // It fails only after the member has stopped.
}
