package claim

import (
	"bytes"
	"io"
	"os"

	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// The heartbeat alternates the last byte of ownerFile, which is padding, between a space and a
// newline. It needs no disk space, and an owner that is paused in the middle of a beat cannot
// damage the claim of its successor.

// beat changes ownerFile if it describes o. After an error, only the challenge finds this owner.
func (o Owner) beat() {
	f, text, err := openClaim(o.path(ownerFile), os.O_RDWR)
	if err != nil {
		return
	}
	defer f.Close() // Closing sends the change to the server of a network file system.
	if !bytes.Contains(text, []byte(o.Token)) {
		return
	}
	next := " "
	if bytes.HasSuffix(text, []byte(next)) {
		next = "\n"
	}
	_, _ = f.WriteAt([]byte(next), int64(len(text)-1))
}

// pulse watches the heartbeat in an ownerFile.
type pulse struct {
	path string
	last []byte
}

// hasBeaten reports whether the file has changed since the previous call, but only in its padding.
func (p *pulse) hasBeaten() bool {
	f, text, err := openClaim(p.path, os.O_RDONLY)
	if err != nil {
		return false
	}
	defer f.Close()
	previous := p.last
	p.last = text
	return len(previous) > 0 && !bytes.Equal(text, previous) && bytes.Equal(bytes.TrimSpace(text), bytes.TrimSpace(previous))
}

// maxClaimSize is enough for a claim with the longest path.
const maxClaimSize = 32 * recordSize

// openClaim opens a file, which makes a network file system check its cache, and reads it.
func openClaim(path string, flags int) (*os.File, []byte, error) {
	if err := engine.CheckPlain(path); err != nil {
		return nil, nil, err
	}
	f, err := os.OpenFile(path, flags, 0)
	if err != nil {
		return nil, nil, err
	}
	text, err := io.ReadAll(io.LimitReader(f, maxClaimSize))
	if err != nil {
		f.Close()
		return nil, nil, err
	}
	return f, text, nil
}
