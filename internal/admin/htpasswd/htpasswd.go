// Package htpasswd changes the users in an htpasswd file. A running registry may read the file at
// any time.
package htpasswd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"
	"unicode/utf8"

	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// MaxPassword is bcrypt's limit for a password, in bytes.
const MaxPassword = 72

// lockTimeout is how long a change waits for other changes.
const lockTimeout = 10 * time.Second

// ErrExists is returned when a user to be added already exists. ErrNotFound is returned when a user
// to be changed or removed does not exist. The file is unchanged in both cases.
var (
	ErrExists   = errors.New("the user already exists")
	ErrNotFound = errors.New("there is no such user")
)

// userName matches a valid name for a new user. It excludes the characters that have a special
// meaning in access rules or in an htpasswd file.
//
// CheckName checks the length separately, because a pattern with a repetition count, such as
// \pL{1,64}, compiles to megabytes.
var userName = regexp.MustCompile(`^[\pL\pN][\pL\pN._@+-]*$`)

// CheckName returns an error unless a new user can have this name.
func CheckName(name string) error {
	switch {
	case utf8.RuneCountInString(name) > 64 || !userName.MatchString(name):
		return errors.New("a user name has up to 64 letters, digits, and . _ @ + -, and begins with a letter or a digit")
	case name == "anonymous" || name == "users":
		return fmt.Errorf("%q is a reserved word in access rules; choose another name", name)
	}
	return nil
}

// cost is the bcrypt cost of new hashes.
var cost = bcrypt.DefaultCost

// LowerCostInTests makes new hashes cheap for the whole process. Only TestMain may call it.
func LowerCostInTests() { cost = bcrypt.MinCost }

// Hash returns a bcrypt hash of a password.
func Hash(password string) ([]byte, error) {
	return bcrypt.GenerateFromPassword([]byte(password), cost)
}

// Line returns the htpasswd line for a user, with a bcrypt hash of the password and a trailing
// newline.
func Line(user, password string) ([]byte, error) {
	hash, err := Hash(password)
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(nil, "%s:%s\n", user, hash), nil
}

// Add appends a user to an existing file, or returns ErrExists.
func Add(ctx context.Context, path, user, password string) error {
	line, err := Line(user, password)
	if err != nil {
		return err
	}
	return update(ctx, path, func(text []byte) ([]byte, error) {
		if _, found := replace(text, user, nil); found {
			return nil, ErrExists
		}
		if len(text) > 0 && !bytes.HasSuffix(text, []byte("\n")) {
			text = append(text, '\n')
		}
		return append(text, line...), nil
	})
}

// SetPassword changes the password of a user, or returns ErrNotFound.
func SetPassword(ctx context.Context, path, user, password string) error {
	line, err := Line(user, password)
	if err != nil {
		return err
	}
	return replaceUser(ctx, path, user, line)
}

// Remove removes a user, or returns ErrNotFound.
func Remove(ctx context.Context, path, user string) error {
	return replaceUser(ctx, path, user, nil)
}

func replaceUser(ctx context.Context, path, user string, newLine []byte) error {
	return update(ctx, path, func(text []byte) ([]byte, error) {
		text, found := replace(text, user, newLine)
		if !found {
			return nil, ErrNotFound
		}
		return text, nil
	})
}

// replace replaces the first line of a user, and removes any further lines of that user.
func replace(text []byte, user string, newLine []byte) (changed []byte, found bool) {
	for line := range bytes.Lines(text) {
		switch {
		case !credentials.IsLineOf(user, line):
			changed = append(changed, line...)
		case !found:
			changed = append(changed, newLine...)
			found = true
		}
	}
	return changed, found
}

// update locks the htpasswd file, and atomically replaces its text with the result of change. The
// file keeps its owner and its mode.
func update(ctx context.Context, path string, change func(text []byte) ([]byte, error)) error {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	unlock, err := lock(ctx, path+".lock")
	if err != nil {
		return err
	}
	defer unlock()
	text, err := credentials.ReadText(path)
	if err != nil {
		return err
	}
	if text, err = change(text); err != nil {
		return err
	}
	return atomicfile.Replace(path, text)
}

// lock serializes changes to the htpasswd file by creating a lock file, and waits while that file
// exists. Without the lock, a concurrent change could write back its older copy of the file, and so
// restore a removed user.
func lock(ctx context.Context, path string) (unlock func(), err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, lockTimeout, fmt.Errorf("%s exists; delete it if no other command is changing the users", path))
	defer cancel()
	for {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err == nil {
			_ = f.Close() // Nothing was written.
			return func() { _ = os.Remove(path) }, nil
		}
		if !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
		if err := sleep.For(ctx, 20*time.Millisecond); err != nil {
			return nil, err
		}
	}
}
