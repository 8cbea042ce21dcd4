package peers

import (
	"bytes"
	"crypto/rand"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// A secret is
//
//	ellcluster_ABCD…
//
// the prefix, 32 random bytes, and a checksum of both, in base32. Scanners for leaked secrets find it
// with ellcluster_[A-Z2-7]{59}.
const (
	secretPrefix = "ellcluster_"
	sumLength    = 7 // of 32 bits in base32
	secretLength = len(secretPrefix) + 52 + sumLength
	maxSecrets   = 2
)

var encoding = base32.StdEncoding.WithPadding(base32.NoPadding)

// NewSecret returns a secret for a new cluster, without a line end.
func NewSecret() string {
	var random [32]byte
	_, _ = rand.Read(random[:]) // never fails
	s := secretPrefix + encoding.EncodeToString(random[:])
	return s + checksum(s)
}

func checksum(s string) string {
	return encoding.EncodeToString(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE([]byte(s))))
}

// other matches the secrets that a Helm chart can make, and openssl rand -hex 32.
var other = regexp.MustCompile(`^[A-Za-z0-9]{64}$`)

func isSecret(s string) bool {
	return other.MatchString(s) || len(s) == secretLength && strings.HasPrefix(s, secretPrefix) && checksum(s[:secretLength-sumLength]) == s[secretLength-sumLength:]
}

// Secrets are what a process makes of the file with the secret. The file may have a second one: the process
// then proves that it knows both, and accepts others who know either. So a secret is replaced, while all
// run, by adding the new one everywhere, and then removing the old one everywhere.
type Secrets struct {
	file string
	mu   sync.Mutex // held while the file is read again
	ring atomic.Pointer[ring]
}

// ReadSecrets reads a file with one or two secrets, each on a line of its own.
func ReadSecrets(file string) (*Secrets, error) {
	k := &Secrets{file: file}
	return k, k.Reload()
}

// Reload reads the file again. After an error, the keys are as before. If they have changed, connections
// with those who know none of the secrets end.
func (k *Secrets) Reload() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	secrets, err := readSecrets(k.file)
	if err != nil {
		return err
	}
	next, err := newRing(secrets)
	if err != nil {
		return fmt.Errorf("%s: %w", k.file, err)
	}
	if old := k.ring.Load(); old == nil || !old.equals(next) {
		k.ring.Store(next)
		if old != nil {
			close(old.replaced)
		}
	}
	return nil
}

// Len returns the number of secrets: one or two.
func (k *Secrets) Len() int { return len(k.ring.Load().authorities) }

// Warning returns a line for the log if every user of this machine may read the file; otherwise "".
func (k *Secrets) Warning() string {
	info, err := os.Stat(k.file)
	if err != nil || runtime.GOOS == "windows" || info.Mode().Perm()&0o004 == 0 {
		return ""
	}
	return fmt.Sprintf("every user of this machine can read the secret of the cluster: chmod o= %s", k.file)
}

// Format keeps the secrets out of whatever prints keys.
func (k *Secrets) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "the secret in %s", k.file) }

func readSecrets(file string) (secrets []string, err error) {
	wayOut := "copy it from another member, or make one with elliptics-registry cluster secret > " + file
	text, err := credentials.ReadText(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no file %s with the secret of the cluster: %s", file, wayOut)
	} else if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("%w; the user of the registry must be able to read it: change its group, as with chgrp elliptics-registry", err)
	} else if err != nil {
		return nil, err
	}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		s := string(bytes.TrimSpace(line))
		switch {
		case s == "" || s[0] == '#' || slices.Contains(secrets, s):
		case !isSecret(s):
			return nil, fmt.Errorf("%s: line %d is no secret of a cluster, or a damaged one: %s", file, number, wayOut)
		default:
			secrets = append(secrets, s)
		}
	}
	switch {
	case len(secrets) == 0:
		return nil, fmt.Errorf("%s has no secret of a cluster: %s", file, wayOut)
	case len(secrets) > maxSecrets:
		return nil, fmt.Errorf("%s has %d secrets: remove all but the current one and the next", file, len(secrets))
	}
	return secrets, nil
}
