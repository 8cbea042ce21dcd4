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

// A secret consists of a prefix, 32 random bytes in base32, and a checksum. The checksum is the
// CRC-32 of the preceding text, also in base32. Scanners for leaked secrets can use the pattern
// ellcluster_[A-Z2-7]{59}.
const (
	secretPrefix = "ellcluster_"
	sumLength    = 7 // characters of the CRC-32 in base32
	secretLength = len(secretPrefix) + 52 + sumLength
	maxSecrets   = 2
)

var encoding = base32.StdEncoding.WithPadding(base32.NoPadding)

// NewSecret returns a random cluster secret, without a trailing newline.
func NewSecret() string {
	var random [32]byte
	_, _ = rand.Read(random[:]) // never fails
	s := secretPrefix + encoding.EncodeToString(random[:])
	return s + checksum(s)
}

func checksum(s string) string {
	return encoding.EncodeToString(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE([]byte(s))))
}

// plainSecret matches the secrets that a Helm chart or "openssl rand -hex 32" generates.
var plainSecret = regexp.MustCompile(`^[A-Za-z0-9]{64}$`)

func isSecret(s string) bool {
	return plainSecret.MatchString(s) || len(s) == secretLength && strings.HasPrefix(s, secretPrefix) && checksum(s[:secretLength-sumLength]) == s[secretLength-sumLength:]
}

// Secrets holds the credentials derived from the cluster's secret file. The file may contain two
// secrets; the process then proves that it knows both, and accepts peers that know either. To
// rotate the secret without downtime, add the new secret on all members, and then remove the old
// secret on all members.
type Secrets struct {
	file  string
	mu    sync.Mutex // serializes Reload
	creds atomic.Pointer[tlsCredentials]
}

// ReadSecrets reads a file with one or two secrets, each on its own line.
func ReadSecrets(file string) (*Secrets, error) {
	k := &Secrets{file: file}
	return k, k.Reload()
}

// Reload reads the file again. After an error, the previous secrets stay in use. If the secrets
// have changed, connections from peers that know none of the new secrets are closed.
func (k *Secrets) Reload() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	secrets, err := readSecrets(k.file)
	if err != nil {
		return err
	}
	next, err := newCredentials(secrets)
	if err != nil {
		return fmt.Errorf("%s: %w", k.file, err)
	}
	if old := k.creds.Load(); old == nil || !old.equals(next) {
		k.creds.Store(next)
		if old != nil {
			close(old.replaced)
		}
	}
	return nil
}

// IsReplaced reports whether the file is valid, but has none of the secrets that are in use.
func (k *Secrets) IsReplaced() bool {
	stored, err := ReadSecrets(k.file)
	return err == nil && !stored.creds.Load().overlaps(k.creds.Load())
}

// Len returns the number of secrets: one or two.
func (k *Secrets) Len() int { return len(k.creds.Load().authorities) }

// Warning returns a log message if the file is world-readable, and otherwise "".
func (k *Secrets) Warning() string {
	info, err := os.Stat(k.file)
	if err != nil || runtime.GOOS == "windows" || info.Mode().Perm()&0o004 == 0 {
		return ""
	}
	return fmt.Sprintf("the cluster secret is readable by every user of this machine: run chmod o= %s", k.file)
}

// Format implements fmt.Formatter, so that printing a Secrets never reveals key material.
func (k *Secrets) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "the secret in %s", k.file) }

func readSecrets(file string) (secrets []string, err error) {
	remedy := "copy it from another member, or create one with elliptics-registry cluster secret > " + file + " on one machine only, and copy that file to all others"
	text, err := credentials.ReadText(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("the cluster secret file %s does not exist: %s", file, remedy)
	} else if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("%w; the registry's user must be able to read the secret file: change the file's group, for example with \"chgrp elliptics-registry\"", err)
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
			return nil, fmt.Errorf("%s: line %d is not a valid cluster secret: %s", file, number, remedy)
		default:
			secrets = append(secrets, s)
		}
	}
	switch {
	case len(secrets) == 0:
		return nil, fmt.Errorf("%s contains no cluster secret: %s", file, remedy)
	case len(secrets) > maxSecrets:
		return nil, fmt.Errorf("%s has %d secrets: remove all but the current one and the next", file, len(secrets))
	}
	return secrets, nil
}
