package node

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// idsFile contains the ring positions of a backend, 64 bytes each, like the file of this name in
// dnet_ioserv's history directory. If it were lost, the backend would move on the ring, and clients
// would query the wrong backends. The file idsCopy therefore stores the same content with a
// CRC-32C, and takes precedence if its checksum is valid.
const (
	idsFile = "ids"
	idsCopy = "ids.copy"
)

// maxIDs limits the number of ring IDs that a backend can have.
const maxIDs = 1 << 14

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// loadIDs reads the IDs of the backend in dir, or creates an ID for a new backend. If one of the
// two files with the IDs is damaged, loadIDs repairs it from the other file.
func loadIDs(dir string, log *slog.Logger) ([]wire.ID, error) {
	name := filepath.Join(dir, idsFile)
	b, err := readFile(name)
	copied, _ := readFile(filepath.Join(dir, idsCopy))
	n := len(copied) - crc32.Size
	intact := n > 0 && crc32.Checksum(copied[:n], castagnoli) == binary.LittleEndian.Uint32(copied[n:])
	repair := !intact
	if intact && !bytes.Equal(b, copied[:n]) {
		log.Warn("the ids file of a backend differs from its checksummed copy; using the copy. To use the ids file instead, remove the copy", "file", name, "copy", idsCopy, "error", err)
		b = copied[:n]
		err = nil
		repair = true
	}
	if errors.Is(err, fs.ErrNotExist) {
		ids := make([]wire.ID, 1)
		rand.Read(ids[0][:])
		return ids, storeIDs(dir, ids)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot use the ids file of a backend: %w", err)
	}
	if len(b) == 0 || len(b)%wire.IDSize != 0 || len(b) > maxIDs*wire.IDSize {
		return nil, fmt.Errorf("cannot use the ids file of a backend: %s has %d bytes, expected a multiple of %d: "+
			"restore the file, or remove it if the group has no other backend", name, len(b), wire.IDSize)
	}
	ids := make([]wire.ID, len(b)/wire.IDSize)
	for i := range ids {
		copy(ids[i][:], b[i*wire.IDSize:])
	}
	if repair {
		if err := storeIDs(dir, ids); err != nil {
			log.Warn("cannot write the copy of a backend's IDs", "error", err)
		}
	}
	return ids, nil
}

func storeIDs(dir string, ids []wire.ID) error {
	var b []byte
	for i := range ids {
		b = append(b, ids[i][:]...)
	}
	err := writeFile(filepath.Join(dir, idsCopy), binary.LittleEndian.AppendUint32(bytes.Clone(b), crc32.Checksum(b, castagnoli)))
	if err == nil {
		err = writeFile(filepath.Join(dir, idsFile), b)
	}
	if err != nil {
		return fmt.Errorf("cannot use the ids file of a backend: %w", err)
	}
	return nil
}

// readFile is os.ReadFile, but does not block on a named pipe.
func readFile(name string) ([]byte, error) {
	if err := engine.CheckPlain(name); err != nil {
		return nil, err
	}
	return os.ReadFile(name)
}

// writeFile replaces a small file atomically.
func writeFile(name string, b []byte) error {
	if err := atomicfile.Write(name, b, 0o600); err != nil {
		return err
	}
	return syncDir(filepath.Dir(name))
}
