package integrity

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"iter"
	"slices"
	"sync"
)

// A fact is what a record implies about a place: that its subject exists, or that
// a list must have a name. The records that concern a place are all over the
// storage, so the facts are gathered, sorted, and checked place by place.
//
// Both are compared as bytes.
type fact struct{ place, what []byte }

func (f fact) compare(o fact) int {
	return cmp.Or(bytes.Compare(f.place, o.place), bytes.Compare(f.what, o.what))
}

// facts holds as many as fit into memory. The others go to a temporary file,
// which is read back part by part. Without a file, each pass gathers only a
// range, and the next pass the range after it.
type facts struct {
	size     int  // maximum size in bytes
	inPasses bool // do not use a temporary file
	file     *factFile

	mu      sync.Mutex
	all     int  // that were added
	from    fact // the first one of this pass
	to      fact // the first one of the next pass; no place: there is none
	data    []byte
	offsets []uint32 // where facts begin in data
	seen    map[string]bool
	// failed is the error of writing the file.
	failed error
}

const (
	factHeader  = 4 // two lengths
	minFactSize = 40
)

// add adds a fact, unless it belongs to another pass.
func (f *facts) add(place, what string) {
	x := fact{[]byte(place), []byte(what)}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.belongs(x) {
		return
	}
	if !f.inPasses && len(f.offsets) > 0 && !f.fits(&x) && f.failed == nil {
		f.failed = f.write()
	}
	for f.inPasses && !f.fits(&x) && f.cut() {
		if !f.belongs(x) {
			return
		}
	}
	if f.failed == nil {
		f.all++
		f.put(x)
	}
}

func (f *facts) fits(x *fact) bool {
	return len(f.data)+factHeader+len(x.place)+len(x.what) <= f.size && len(f.offsets) <= f.size/minFactSize
}

func (f *facts) put(x fact) {
	f.offsets = append(f.offsets, uint32(len(f.data)))
	f.data = binary.LittleEndian.AppendUint16(f.data, uint16(len(x.place)))
	f.data = binary.LittleEndian.AppendUint16(f.data, uint16(len(x.what)))
	f.data = append(append(f.data, x.place...), x.what...)
}

// restartWithoutFile reports whether the temporary file could not be written, and
// discards all facts then.
func (f *facts) restartWithoutFile() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed == nil {
		return false
	}
	f.file.remove()
	f.file, f.failed, f.inPasses = nil, nil, true
	f.data, f.offsets = f.data[:0], f.offsets[:0]
	clear(f.seen)
	return true
}

// writeFailed reports whether the temporary file could not be written.
func (f *facts) writeFailed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failed != nil
}

// addOnce is add for a fact that many records imply. It drops most duplicates.
func (f *facts) addOnce(place, what string) {
	key := place + "\x00" + what
	f.mu.Lock()
	known := f.seen[key]
	if !known {
		if f.seen == nil || len(f.seen) >= maxSeenFacts {
			f.seen = make(map[string]bool)
		}
		f.seen[key] = true
	}
	f.mu.Unlock()
	if !known {
		f.add(place, what)
	}
}

const maxSeenFacts = 20_000

// belongs reports whether a fact is in the range of this pass. Existence is
// repeated in each pass that checks the place.
func (f *facts) belongs(x fact) bool {
	again := len(x.what) > 0 && x.what[0] == factExists && bytes.Equal(x.place, f.from.place)
	return (again || x.compare(f.from) >= 0) && (len(f.to.place) == 0 || x.compare(f.to) < 0)
}

func (f *facts) get(at uint32) fact {
	b := f.data[at:]
	place, what := int(binary.LittleEndian.Uint16(b)), int(binary.LittleEndian.Uint16(b[2:]))
	b = b[factHeader:]
	return fact{b[:place:place], b[place : place+what : place+what]}
}

func (f *facts) sort() {
	slices.SortFunc(f.offsets, func(a, b uint32) int { return f.get(a).compare(f.get(b)) })
	f.offsets = slices.CompactFunc(f.offsets, func(a, b uint32) bool { return f.get(a).compare(f.get(b)) == 0 })
}

// cut makes room by removing duplicates or, if there are few, the later half,
// which the next pass begins with. It returns false if there is too little to
// remove.
func (f *facts) cut() bool {
	before := len(f.offsets)
	f.sort()
	if len(f.offsets) > before/2 {
		half := len(f.offsets) / 2
		for half < len(f.offsets) && (half == 0 || f.get(f.offsets[half]).compare(f.from) <= 0) {
			half++
		}
		if half == len(f.offsets) {
			return false
		}
		begin := half // a place that fits into a pass is not split
		for begin > 0 && bytes.Equal(f.get(f.offsets[begin]).place, f.get(f.offsets[begin-1]).place) {
			begin--
		}
		to := f.get(f.offsets[half])
		if begin > 0 && !bytes.Equal(to.place, f.from.place) {
			half, to.what = begin, nil
		}
		f.to = fact{bytes.Clone(to.place), bytes.Clone(to.what)}
		f.offsets = f.offsets[:half]
	}
	slices.Sort(f.offsets) // now in the order of data, which is compacted
	end := 0
	for i, at := range f.offsets {
		x := f.get(at)
		n := copy(f.data[end:], f.data[at:int(at)+factHeader+len(x.place)+len(x.what)])
		f.offsets[i] = uint32(end)
		end += n
	}
	f.data = f.data[:end]
	return true
}

// places returns each place with its facts, in order. Both are valid until the
// next pass.
func (f *facts) places() iter.Seq2[[]byte, [][]byte] {
	f.sort()
	return func(yield func([]byte, [][]byte) bool) {
		for i := 0; i < len(f.offsets); {
			place := f.get(f.offsets[i]).place
			var list [][]byte
			for ; i < len(f.offsets) && bytes.Equal(f.get(f.offsets[i]).place, place); i++ {
				list = append(list, f.get(f.offsets[i]).what)
			}
			if !yield(place, list) {
				return
			}
		}
	}
}

// next begins the next pass, if there is one. gather reports whether the facts
// must be gathered again.
func (f *facts) next() (more, gather bool, err error) {
	if len(f.to.place) == 0 {
		return false, false, nil
	}
	f.from, f.to = f.to, fact{}
	if f.file != nil {
		return true, false, f.load()
	}
	f.data, f.offsets = f.data[:0], f.offsets[:0]
	clear(f.seen)
	return true, true, nil
}
