package consensus

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
)

// disk is an in-memory Records. A crash undoes a suffix of the writes that are not synced.
type disk struct {
	now, stable map[Key]Record
	changes     []change           // writes that are not synced
	done        int                // number of writes that have been synced or lost
	lies        bool               // whether the disk reports writes as synced before they are durable
	corrupt     func(Key, *Record) // if not nil, it alters records before they are stored
	broken      bool               // whether reads and writes fail
}

var errBroken = errors.New("the disk is broken")

type change struct {
	key Key
	Record
	erased bool
}

func newDisk() *disk { return &disk{now: map[Key]Record{}, stable: map[Key]Record{}} }

func (d *disk) Get(k Key) (Record, error) {
	if d.broken {
		return Record{}, errBroken
	}
	return d.now[k], nil
}

func (d *disk) Info(k Key) (Record, error) {
	r, err := d.Get(k)
	r.Data = nil
	return r, err
}

func (d *disk) Put(k Key, r Record) (Sync, error) {
	err := d.Apply(k, r, false)
	return synced{d, d.done + len(d.changes)}, err
}

func (d *disk) Apply(k Key, r Record, more bool) error {
	if d.broken {
		return errBroken
	}
	if more {
		r.Data = slices.Concat(d.now[k].Data, r.Data)
	} else {
		r.Data = bytes.Clone(r.Data)
	}
	if d.corrupt != nil {
		d.corrupt(k, &r)
	}
	d.now[k] = r
	d.changes = append(d.changes, change{key: k, Record: r})
	return nil
}

func (d *disk) Erase(k Key) error {
	delete(d.now, k)
	d.changes = append(d.changes, change{key: k, erased: true})
	return nil
}

func (d *disk) Scan(from Key, f func(Key, Record) bool) error {
	keys := slices.SortedFunc(maps.Keys(d.now), func(a, b Key) int { return bytes.Compare(a[:], b[:]) })
	for _, k := range keys {
		if bytes.Compare(k[:], from[:]) >= 0 && !f(k, d.now[k]) {
			break
		}
	}
	return nil
}

// sync makes the first n unsynced writes durable.
func (d *disk) sync(n int) {
	for _, c := range d.changes[:n] {
		if d.stable[c.key] = c.Record; c.erased {
			delete(d.stable, c.key)
		}
	}
	d.changes, d.done = slices.Delete(d.changes, 0, n), d.done+n
}

// crash keeps the first n unsynced writes, and loses the rest.
func (d *disk) crash(n int) {
	d.sync(n)
	d.done += len(d.changes)
	d.now, d.changes = maps.Clone(d.stable), nil
}

// synced is a Sync that is done once the first upTo writes of a disk are durable.
type synced struct {
	disk *disk
	upTo int
}

func (s synced) Wait(context.Context) error { panic("the simulation must poll isDone") }

func (s synced) isDone() bool { return s.disk.lies || s.upTo <= s.disk.done }

func isSynced(s Sync) bool { return s == nil || s.(synced).isDone() }
