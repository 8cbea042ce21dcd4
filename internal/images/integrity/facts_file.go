package integrity

import (
	"bufio"
	"bytes"
	"container/heap"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

// factFile is the temporary file of an external merge sort. It holds sorted runs of facts, which
// are merged when they are read.
type factFile struct {
	file *os.File
	runs []int64 // the end offset of each run
	open runs    // the sorted runs that are being merged and still have unread facts
	last fact    // the last fact read
	// existing holds the facts of kind factExists about the list that is being read. If the facts
	// about that list are loaded in several batches, each batch repeats them.
	existing [][]byte
	// tail is the offset in facts.data at which the current batch ends. The facts after it were
	// already read from the file, but belong to the next batch.
	tail int
}

func (f *factFile) remove() {
	if f != nil {
		_ = f.file.Close()
		_ = os.Remove(f.file.Name()) // an error is ignored, because the system removes temporary files eventually
	}
}

// factRun reads one sorted run of facts from the temporary file.
type factRun struct {
	r    *bufio.Reader
	next fact
}

// read advances to the next fact. It reports false at the end of the run.
func (r *factRun) read() (bool, error) {
	var header [factHeader]byte
	if _, err := io.ReadFull(r.r, header[:]); err != nil {
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return false, err
	}
	listKey := int(binary.LittleEndian.Uint16(header[:]))
	b := make([]byte, listKey+int(binary.LittleEndian.Uint16(header[2:])))
	_, err := io.ReadFull(r.r, b)
	r.next = fact{b[:listKey:listKey], b[listKey:]}
	return err == nil, err
}

// runs is a min-heap of the sorted runs that are being merged, ordered by the next fact of each
// run.
type runs []*factRun

func (r runs) Len() int           { return len(r) }
func (r runs) Less(i, j int) bool { return r[i].next.compare(r[j].next) < 0 }
func (r runs) Swap(i, j int)      { r[i], r[j] = r[j], r[i] }
func (r *runs) Push(x any)        { *r = append(*r, x.(*factRun)) }
func (r *runs) Pop() any {
	last := (*r)[len(*r)-1]
	*r = (*r)[:len(*r)-1]
	return last
}

// readAhead is the total size in bytes of the read buffers of all sorted runs.
const readAhead = 4 << 20

// begin prepares the temporary file for reading, after all runs have been written.
func (f *factFile) begin() error {
	start := int64(0)
	for _, end := range f.runs {
		r := &factRun{r: bufio.NewReaderSize(io.NewSectionReader(f.file, start, end-start), max(readAhead/len(f.runs), 512))}
		if more, err := r.read(); err != nil {
			return err
		} else if more {
			f.open = append(f.open, r)
		}
		start = end
	}
	heap.Init(&f.open)
	return nil
}

// skip advances past the current fact and its duplicates.
func (f *factFile) skip() error {
	f.last = f.open[0].next
	for len(f.open) > 0 && f.open[0].next.compare(f.last) == 0 {
		switch more, err := f.open[0].read(); {
		case err != nil:
			return err
		case more:
			heap.Fix(&f.open, 0)
		default:
			heap.Pop(&f.open)
		}
	}
	return nil
}

// write moves the facts from memory to the file, as a sorted run.
func (f *facts) write() error {
	if f.file == nil {
		file, err := os.CreateTemp("", "elliptics-registry-fsck-*")
		if err != nil {
			return err
		}
		f.file = &factFile{file: file}
	}
	f.sort()
	w := bufio.NewWriterSize(f.file.file, 64<<10)
	end := int64(0)
	if n := len(f.file.runs); n > 0 {
		end = f.file.runs[n-1]
	}
	for _, at := range f.offsets {
		x := f.get(at)
		n, err := w.Write(f.data[at : int(at)+factHeader+len(x.listKey)+len(x.entry)])
		if err != nil {
			return err
		}
		end += int64(n)
	}
	f.file.runs = append(f.file.runs, end)
	f.data, f.offsets = f.data[:0], f.offsets[:0]
	return w.Flush()
}

// gathered must be called after all facts were added. If facts have spilled to the temporary file,
// it writes the remaining facts to the file too, and loads the first batch of merged facts into
// memory.
func (f *facts) gathered() error {
	if f.file == nil || f.failed != nil {
		return nil
	}
	f.failed = f.write()
	if f.failed != nil {
		return f.failed
	}
	if err := f.file.begin(); err != nil {
		return fmt.Errorf("temporary file: %w", err)
	}
	return f.load()
}

// load reads the next batch of facts from the temporary file, as many as fit into memory. It keeps
// all facts about one list in the same batch if it can. If one list has too many facts for that,
// load splits them across batches, and repeats the list's factExists facts in each batch.
func (f *facts) load() error {
	file := f.file
	f.data = append(f.data[:0], f.data[file.tail:]...)
	f.offsets = f.offsets[:0]
	for at := 0; at < len(f.data); {
		f.offsets = append(f.offsets, uint32(at))
		x := f.get(uint32(at))
		at += factHeader + len(x.listKey) + len(x.entry)
	}
	if len(f.offsets) == 0 && len(file.open) > 0 && bytes.Equal(file.open[0].next.listKey, file.last.listKey) {
		for _, entry := range file.existing {
			f.put(fact{file.last.listKey, entry})
		}
	}
	listStart, carriedOver := 0, len(f.offsets)
	for len(file.open) > 0 {
		x := file.open[0].next
		same := bytes.Equal(x.listKey, file.last.listKey)
		switch {
		case f.fits(&x) || len(f.offsets) == carriedOver:
		case same && listStart > 0:
			file.tail = int(f.offsets[listStart])
			f.offsets, f.to = f.offsets[:listStart], fact{listKey: x.listKey}
			return nil
		default:
			f.to, file.tail = x, len(f.data)
			return nil
		}
		if !same {
			listStart, file.existing = len(f.offsets), nil
		}
		if len(x.entry) > 0 && x.entry[0] == factExists {
			file.existing = append(file.existing, x.entry)
		}
		f.put(x)
		if err := file.skip(); err != nil {
			return fmt.Errorf("temporary file: %w", err)
		}
	}
	return nil
}
