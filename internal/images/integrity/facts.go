package integrity

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"iter"
	"slices"
	"sync"
)

// A fact is a statement about a list, derived from a record. For example, a tag's record implies
// that the repository's tag list must contain the tag's name. See factExists for the kinds of
// facts. The records that concern one list are spread over the storage, so the facts are gathered,
// sorted, and then checked list by list.
//
// Facts are ordered bytewise, first by fact.listKey and then by fact.entry.
type fact struct{ listKey, entry []byte }

func (f fact) compare(o fact) int {
	return cmp.Or(bytes.Compare(f.listKey, o.listKey), bytes.Compare(f.entry, o.entry))
}

// facts is a memory-bounded set of facts. Normally, facts that do not fit spill to a temporary
// file, which is read back in batches. If inPasses is set, there is no file. The records are then
// scanned several times, and each pass gathers the next range of facts that fits into memory.
type facts struct {
	size     int  // the maximum length of data, in bytes
	inPasses bool // gather the facts in several passes, without a temporary file
	file     *factFile

	mu      sync.Mutex
	all     int  // the number of facts added
	from    fact // the lower bound of the facts that this pass handles
	to      fact // the first fact of the next pass; its listKey is empty in the last pass
	data    []byte
	offsets []uint32 // where facts begin in data
	seen    map[string]bool
	// failed is the error that occurred while writing the temporary file, if any.
	failed error
}

const (
	// factHeader is the size in bytes of the header of an encoded fact. The header holds the
	// lengths of fact.listKey and fact.entry, two bytes each.
	factHeader  = 4
	minFactSize = 40
)

// add adds a fact about the list listKey to the set. It ignores a fact outside the range that the
// current pass over the records gathers, because another pass gathers that fact.
func (f *facts) add(listKey, entry string) {
	x := fact{[]byte(listKey), []byte(entry)}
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
	return len(f.data)+factHeader+len(x.listKey)+len(x.entry) <= f.size && len(f.offsets) <= f.size/minFactSize
}

func (f *facts) put(x fact) {
	f.offsets = append(f.offsets, uint32(len(f.data)))
	f.data = binary.LittleEndian.AppendUint16(f.data, uint16(len(x.listKey)))
	f.data = binary.LittleEndian.AppendUint16(f.data, uint16(len(x.entry)))
	f.data = append(append(f.data, x.listKey...), x.entry...)
}

// restartWithoutFile reports whether writing the temporary file failed. If so, it discards all
// facts, and switches to gathering them in several passes over the records, without a file.
func (f *facts) restartWithoutFile() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed == nil {
		return false
	}
	f.file.remove()
	f.file = nil
	f.failed = nil
	f.inPasses = true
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

// addOnce is like add, but drops most duplicates. Use it for a fact that is implied by many
// different records.
func (f *facts) addOnce(listKey, entry string) {
	key := listKey + "\x00" + entry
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
		f.add(listKey, entry)
	}
}

const maxSeenFacts = 20_000

// belongs reports whether the current pass handles the fact x. A pass handles the facts from f.from
// up to, but not including, f.to.
//
// If the pass starts in the middle of one list's facts, it also handles that list's factExists
// facts, although they sort before f.from. It needs them to know whether the list's blob or
// manifest exists.
func (f *facts) belongs(x fact) bool {
	again := len(x.entry) > 0 && x.entry[0] == factExists && bytes.Equal(x.listKey, f.from.listKey)
	return (again || x.compare(f.from) >= 0) && (len(f.to.listKey) == 0 || x.compare(f.to) < 0)
}

func (f *facts) get(at uint32) fact {
	b := f.data[at:]
	listKey, entry := int(binary.LittleEndian.Uint16(b)), int(binary.LittleEndian.Uint16(b[2:]))
	b = b[factHeader:]
	return fact{b[:listKey:listKey], b[listKey : listKey+entry : listKey+entry]}
}

func (f *facts) sort() {
	slices.SortFunc(f.offsets, func(a, b uint32) int { return f.get(a).compare(f.get(b)) })
	f.offsets = slices.CompactFunc(f.offsets, func(a, b uint32) bool { return f.get(a).compare(f.get(b)) == 0 })
}

// cut makes room in the set of facts by removing duplicates. If that frees too little memory, it
// also drops the upper half of the sorted facts, which the next pass over the records gathers
// again. It returns false if it cannot drop any fact.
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
		// The midpoint may fall among the facts about one list. If possible, end this pass before
		// the first of these facts, so that they are not split across passes.
		begin := half
		for begin > 0 && bytes.Equal(f.get(f.offsets[begin]).listKey, f.get(f.offsets[begin-1]).listKey) {
			begin--
		}
		to := f.get(f.offsets[half])
		if begin > 0 && !bytes.Equal(to.listKey, f.from.listKey) {
			half, to.entry = begin, nil
		}
		f.to = fact{bytes.Clone(to.listKey), bytes.Clone(to.entry)}
		f.offsets = f.offsets[:half]
	}
	// Sort the facts by their position in f.data again, so that f.data can be compacted in place.
	slices.Sort(f.offsets)
	end := 0
	for i, at := range f.offsets {
		x := f.get(at)
		n := copy(f.data[end:], f.data[at:int(at)+factHeader+len(x.listKey)+len(x.entry)])
		f.offsets[i] = uint32(end)
		end += n
	}
	f.data = f.data[:end]
	return true
}

// byList yields the key of each list together with its facts, in sorted order. The yielded slices
// are valid only until the next pass.
func (f *facts) byList() iter.Seq2[[]byte, [][]byte] {
	f.sort()
	return func(yield func([]byte, [][]byte) bool) {
		for i := 0; i < len(f.offsets); {
			listKey := f.get(f.offsets[i]).listKey
			var list [][]byte
			for ; i < len(f.offsets) && bytes.Equal(f.get(f.offsets[i]).listKey, listKey); i++ {
				list = append(list, f.get(f.offsets[i]).entry)
			}
			if !yield(listKey, list) {
				return
			}
		}
	}
}

// next begins the next pass, if there is one. The result gather is true if the caller must scan the
// records again to get the facts of that pass. It is false if the facts were loaded from the
// temporary file.
func (f *facts) next() (more, gather bool, err error) {
	if len(f.to.listKey) == 0 {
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
