package exceptions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// MaxExceptions limits the current exceptions, because one pull may examine all of them.
	// Concurrent approvals can exceed the limit slightly.
	MaxExceptions = 1000
	// maxWithdrawals is the number of remembered withdrawals at which approvals stop. A withdrawal
	// itself is never refused.
	maxWithdrawals = 10_000
	// keepExpired is how long entries outlive their exception, for machines whose clocks lag.
	keepExpired = 24 * time.Hour
)

var (
	// ErrUnknown means that no current exception has the requested ID.
	ErrUnknown = errors.New("there is no such exception")
	// ErrFull is wrapped by the errors for approvals that would exceed a limit.
	ErrFull = errors.New("there are too many exceptions")
	// ErrDamaged means that a stored list is corrupted.
	ErrDamaged = errors.New(`the stored exceptions are damaged; the command "status" has the remedy`)
)

// Stored holds the exceptions and withdrawals as of the time at which they were read.
type Stored struct {
	approvals, withdrawals *store.List
	isSuspended            bool
}

// Read returns the stored exceptions. It costs two reads of cached lists.
func Read(ctx context.Context, s *images.Store) (*Stored, error) {
	approvals, err := s.DB().Records().List(ctx, db.ExceptionsList)
	if err != nil {
		return nil, err
	}
	withdrawals, err := s.DB().Records().List(ctx, db.WithdrawalsList)
	if err != nil {
		return nil, err
	}
	err = s.DB().Records().CheckNotSuspended(ctx)
	isSuspended := errors.Is(err, store.ErrSuspended)
	if err != nil && !isSuspended {
		return nil, err
	}
	return &Stored{approvals, withdrawals, isSuspended}, nil
}

// Damaged reports whether a list may lack entries. No exception may then be applied, because its
// withdrawal may be lost.
func (s *Stored) Damaged() bool {
	return s.isSuspended || s.approvals.Damaged() || s.withdrawals.Damaged()
}

// Current returns the exceptions that are neither withdrawn nor expired, ordered by ID.
func (s *Stored) Current(now time.Time) (list []Exception) {
	for entry := range s.approvals.All() {
		if expiryOf(entry).After(now) && !s.IsWithdrawn(IDOf(entry.Name)) {
			list = append(list, decode(entry))
		}
	}
	return list
}

// Find returns the current exception with the given ID, or ErrUnknown.
func (s *Stored) Find(id string, now time.Time) (Exception, error) {
	list := s.Current(now)
	i := slices.IndexFunc(list, func(e Exception) bool { return e.ID == id })
	if i < 0 {
		return Exception{}, ErrUnknown
	}
	return list[i], nil
}

// IsWithdrawn reports whether the withdrawal of an exception is stored.
func (s *Stored) IsWithdrawn(id string) bool { return s.withdrawals.Has(id) }

// Approve stores an exception, and returns it with its ID and its times. The caller must have
// checked that e.By may approve it. Besides the errors of the storage, Approve returns ErrInvalid,
// ErrFull, and ErrDamaged.
func Approve(ctx context.Context, s *images.Store, e Exception, lifetime time.Duration) (Exception, error) {
	if err := e.Check(lifetime); err != nil {
		return Exception{}, err
	}
	ctx, cancel := s.DB().Detach(ctx)
	defer cancel()
	stored, err := Read(ctx, s)
	if err != nil {
		return Exception{}, err
	}
	if err := stored.makeRoom(ctx, s); err != nil {
		return Exception{}, err
	}
	e.ID = revocable.NewID()
	e.By = strings.ReplaceAll(strings.ToValidUTF8(e.By[:min(len(e.By), maxBy)], ""), "\n", " ")
	e.Until = s.Now().Add(lifetime)
	records := s.DB().Records()
	entry := e.encode(records.Now())
	return decode(entry), records.Append(ctx, db.ExceptionsList, entry)
}

// makeRoom removes the entries of expired exceptions, and fails unless another exception fits.
func (s *Stored) makeRoom(ctx context.Context, in *images.Store) error {
	if s.Damaged() {
		return ErrDamaged
	}
	if _, err := dropExpired(ctx, in, db.ExceptionsList, s.approvals); err != nil {
		return err
	}
	withdrawals, err := dropExpired(ctx, in, db.WithdrawalsList, s.withdrawals)
	switch {
	case err != nil:
		return err
	case len(s.Current(in.Now())) >= MaxExceptions:
		return fmt.Errorf("%w: the limit is %d; withdraw some, or move them to the configuration file", ErrFull, MaxExceptions)
	case withdrawals >= maxWithdrawals:
		return fmt.Errorf("%w: %d were withdrawn before their expiry; use the configuration file until some have expired", ErrFull, withdrawals)
	}
	return nil
}

// dropExpired removes the entries of a list that are no longer needed, and counts the others.
func dropExpired(ctx context.Context, s *images.Store, name string, list *store.List) (kept int, err error) {
	records := s.DB().Records()
	ts := records.Now()
	var drops []format.ListEntry
	for entry := range list.All() {
		if s.Now().Sub(expiryOf(entry)) > keepExpired {
			drops = append(drops, format.Drop(entry.Name, ts))
		}
	}
	if len(drops) > 0 {
		err = records.Append(ctx, name, drops...)
	}
	return list.Len() - len(drops), err
}

// Withdraw ends the exception with the given ID and expiry permanently. The store need not have the
// exception yet. Withdraw also works on a full disk, and while the lists are damaged.
func Withdraw(ctx context.Context, s *images.Store, id string, until time.Time) error {
	ctx, cancel := s.DB().DetachFreeing(ctx)
	defer cancel()
	stored, err := Read(ctx, s)
	if err != nil {
		return err
	}
	records := s.DB().Records()
	withdrawal := format.Add(id, records.Now())
	withdrawal.Size = uint64(until.Unix())
	if err := records.Append(ctx, db.WithdrawalsList, withdrawal); err != nil {
		return err
	}
	// Also remove the exception, so that it stays withdrawn if damage destroys the withdrawal.
	for entry := range stored.approvals.All() {
		if IDOf(entry.Name) == id {
			return records.Append(ctx, db.ExceptionsList, format.Drop(entry.Name, max(records.Now(), entry.Timestamp)))
		}
	}
	return nil
}

// Version returns a text that changes with each approval and withdrawal. It costs one read.
func Version(ctx context.Context, s *images.Store) (string, error) {
	approvals, err := s.DB().Records().List(ctx, db.ExceptionsList)
	if err != nil {
		return "", err
	}
	return fmt.Sprint(approvals.Newest(), approvals.Len()), nil
}
