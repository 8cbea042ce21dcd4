package check

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// VerificationTask is the name of the background task that calls VerifyUntil.
	VerificationTask = "disk-verification"
	// verifyDays is the length of a pass. Each day covers the IDs with certain first bytes.
	verifyDays = 28
	// verifyRate is in bytes per second, and suffices for 70 TB.
	verifyRate = 32 << 20
	// seekCost is the least that a read counts towards verifyRate.
	seekCost = 64 << 10
	// verifiedKey names the record with the last verified day, counted since 1970.
	verifiedKey = "elliptics-registry:verified"
)

// Disk is the storage of a single server.
type Disk interface {
	kv.Store
	// ReadUnverified is like kv.Store.Salvage, for an entire value whose key is unknown.
	ReadUnverified(ctx context.Context, id wire.ID) (kv.Value, error)
}

// Verifier reads the data of a single server as a client would, so that damage is quarantined and
// becomes a finding while a good copy may still exist elsewhere.
type Verifier struct {
	store   *store.Records
	disk    Disk
	group   uint32
	limiter *throttle.Limiter
	checker *Checker
}

// NewVerifier returns a Verifier for a store on the given disk.
func NewVerifier(s *store.Records, disk Disk) *Verifier {
	return &Verifier{
		store: s, disk: disk, group: disk.Groups()[0], limiter: throttle.New(verifyRate, verifyRate),
		checker: NewChecker(s, Options{Repair: true}),
	}
}

// Run verifies one batch a day until ctx ends, and makes up for the days that it has missed.
func (v *Verifier) Run(ctx context.Context) {
	var verified int64
	for range loop.Every(ctx, time.Hour) {
		today := Today(v.store)
		if today == verified {
			continue
		}
		err := VerifyUntil(ctx, v.store, today, v.Slice)
		if err == nil {
			verified = today
		} else {
			err = fmt.Errorf("cannot verify the stored data; check the disk: %w", err)
		}
		v.store.Tasks().Task(VerificationTask).Report(ctx, err)
	}
}

// Today returns the number of the current day, counted since 1970.
func Today(s *store.Records) int64 { return s.Options().Now().Unix() / (24 * 60 * 60) }

// VerifyUntil calls verify for each first byte of the IDs that are due on the days since the last
// verified one, and stores its progress after each day.
func VerifyUntil(ctx context.Context, s *store.Records, today int64, verify func(ctx context.Context, prefix byte) error) error {
	saved, err := s.Load(ctx, verifiedKey)
	if err != nil {
		return err
	}
	last, err := strconv.ParseInt(string(saved), 10, 64)
	if err != nil || last > today {
		last = today - 1
	}
	for day := max(last, today-verifyDays) + 1; day <= today; day++ {
		for prefix := day % verifyDays; prefix <= 0xff; prefix += verifyDays {
			if err := verify(ctx, byte(prefix)); err != nil {
				return err
			}
		}
		// Unlike Save, Reset replaces a record that a wrong clock has written.
		now := s.Now()
		progress := &format.Record{State: format.StateLive, Timestamp: now, Mtime: now, Name: verifiedKey, Inline: strconv.AppendInt(nil, day, 10)}
		if err := s.Reset(kv.UseReserve(ctx), progress); err != nil {
			return err
		}
	}
	return nil
}

// Slice verifies the values whose IDs begin with prefix. It reaches chunks through their records,
// so that it notices missing chunks, and skips the trash. Damage is not an error.
func (v *Verifier) Slice(ctx context.Context, prefix byte) error {
	var values []kv.RecordInfo
	err := v.disk.Scan(ctx, v.group, prefixRange(prefix), kv.RequireAllNodes, func(info kv.RecordInfo) error {
		if info.Kind() != format.RecordChunk && info.Kind() != format.RecordForeign {
			values = append(values, info)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, info := range values {
		if err := v.verify(ctx, info); err != nil {
			return err
		}
	}
	return nil
}

// prefixRange returns the IDs that begin with prefix.
func prefixRange(prefix byte) kv.Range { return Slices(int(prefix), 256) }

// Investigate finds out in the background what a damaged value belongs to.
func (v *Verifier) Investigate(id wire.ID) {
	v.store.Groups().Tasks.Start(time.Hour, func(ctx context.Context) {
		err := v.disk.Scan(ctx, v.group, kv.Range{First: id, Last: id}, kv.RequireAllNodes, func(info kv.RecordInfo) error {
			return v.verify(ctx, info)
		})
		if err != nil {
			v.store.SuspectID(id)
		}
	})
}

func (v *Verifier) verify(ctx context.Context, info kv.RecordInfo) error {
	if err := v.limiter.Wait(ctx, max(int(info.Size), seekCost)); err != nil {
		return err
	}
	onDisk, _ := v.checker.checkDisks(ctx, info.ID, v.disk.Groups()) // The read reports a failing disk.
	v.checker.logUnrepaired(onDisk)
	name, err := store.Identify(ctx, v.disk, v.group, info)
	if kv.IsDamage(err) {
		v.suspect(ctx, info)
		return nil
	}
	if err == nil && !format.IsLog(info.Flags) && name.Path != "" {
		err = v.readContent(ctx, name.Path)
	}
	if kv.IsLost(err) || errors.Is(err, store.ErrForeign) || errors.Is(err, store.ErrEvicted) {
		return nil
	}
	return err
}

func (c *Checker) logUnrepaired(findings []Finding) {
	for _, f := range findings {
		if !f.Repaired {
			c.store.Options().Logger.Error("cannot repair damaged data; check the disk, and run repair", "record", f.Key, "error", f.Error)
		}
	}
}

// suspect reports a damaged value, by its name if that has survived.
func (v *Verifier) suspect(ctx context.Context, info kv.RecordInfo) {
	remains, _ := v.disk.ReadUnverified(ctx, info.ID) // Without data, no name matches.
	defer remains.Release()
	kind, name := store.DamagedRecord, format.SalvageName(remains.Data)
	if info.Kind() == format.RecordList {
		kind, name = store.DamagedList, format.ListOwner(remains.Data)
	}
	if v.disk.ID(format.RecordKey(name)) == info.ID {
		v.store.Suspect(kind, name)
	}
	v.store.SuspectID(info.ID)
}

func (v *Verifier) readContent(ctx context.Context, name string) error {
	rec, err := v.store.Read(ctx, name)
	if err != nil {
		return err
	}
	if rec == nil || rec.State != format.StateLive || rec.Content.Empty() {
		return nil
	}
	onDisk := v.checker.NewContentCheck(rec)
	v.checker.logUnrepaired(onDisk.Advance(ctx, 0))
	r := v.store.Reader(ctx, rec, 0, -1)
	defer r.Close()
	for {
		n, err := io.CopyN(io.Discard, r, 1<<20)
		if err := v.limiter.Wait(ctx, int(n)); err != nil {
			return err
		}
		v.checker.logUnrepaired(onDisk.Advance(ctx, int(n)))
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}
