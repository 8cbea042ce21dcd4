package access

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"
)

func hashed(t testing.TB, password string) string {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	return string(hash)
}

// passwordFile is a file whose modification time changes with every write.
type passwordFile struct {
	path    string
	written time.Time
}

func newPasswordFile(t testing.TB, text string) *passwordFile {
	t.Helper()
	f := &passwordFile{filepath.Join(t.TempDir(), "htpasswd"), time.Now().Add(-time.Hour)}
	f.write(t, text)
	return f
}

func (f *passwordFile) write(t testing.TB, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(f.path, []byte(text), 0o600))
	f.written = f.written.Add(time.Second)
	require.NoError(t, os.Chtimes(f.path, f.written, f.written))
}

// An invalid line locks out only its own user, and the log gives the line number.
func TestOneBadLineOfPasswords(t *testing.T) { synctest.Test(t, testOneBadLineOfPasswords) }

func testOneBadLineOfPasswords(t *testing.T) {
	var log bytes.Buffer
	file := newPasswordFile(t, "\ufeffanna:"+hashed(t, "a")+"\nbert "+hashed(t, "b")+"\n")
	p, err := NewPasswords(file.path, slog.New(slog.NewTextHandler(&log, nil)))
	require.NoError(t, err)
	require.Contains(t, log.String(), file.path+": line 2 is ignored because it has no colon")
	require.NotContains(t, log.String(), "$2")
	login := func(user, password string) error {
		t.Helper()
		id, err := p.Login(t.Context(), user, password)
		if err == nil {
			require.Equal(t, user, id.Name)
			require.NoError(t, p.Check(t.Context(), id))
		}
		return err
	}
	require.NoError(t, login("anna", "a"))
	require.ErrorIs(t, login("anna", "b"), ErrRefused)
	for user, password := range map[string]string{"bert": "b", "": "", "nobody": "nobody"} {
		require.ErrorIs(t, login(user, password), ErrUnknown, user)
	}
	log.Reset()
	file.write(t, "bert:"+hashed(t, "b")+"\nanna\n")
	require.NoError(t, login("bert", "b"))
	require.ErrorIs(t, login("anna", "a"), ErrUnknown)
	require.Contains(t, log.String(), "line 2 is ignored because it has no colon")

	file.write(t, "")
	require.ErrorIs(t, login("bert", "b"), ErrUnknown)
	require.NoError(t, os.Remove(file.path))
	require.ErrorIs(t, login("bert", "b"), os.ErrNotExist)

	file.write(t, "anna\n")
	_, err = NewPasswords(file.path, slog.New(slog.DiscardHandler))
	require.ErrorContains(t, err, "has no user with a bcrypt password")
}

// Changing a password invalidates that user's tokens, but not those of other users.
func TestChangedPassword(t *testing.T) { synctest.Test(t, testChangedPassword) }

func testChangedPassword(t *testing.T) {
	anna := "anna:" + hashed(t, "a") + "\n"
	file := newPasswordFile(t, anna+"bert:"+hashed(t, "b")+"\n")
	p, err := NewPasswords(file.path, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	id, err := p.Login(t.Context(), "anna", "a")
	require.NoError(t, err)
	file.write(t, anna+"bert:"+hashed(t, "c")+"\n")
	require.NoError(t, p.Check(t.Context(), id))
	file.write(t, "anna:"+hashed(t, "x")+"\n")
	require.ErrorIs(t, p.Check(t.Context(), id), ErrRefused)
	_, err = p.Login(t.Context(), "anna", "a")
	require.ErrorIs(t, err, ErrRefused, "a cached password")
	file.write(t, "bert:"+hashed(t, "c")+"\n")
	require.ErrorIs(t, p.Check(t.Context(), id), ErrRefused)
	id.Credential = "robot:1"
	require.ErrorIs(t, p.Check(t.Context(), id), ErrUnknown)
}

// A user counts as permanently removed only if the password file is newer than the user's token,
// and the file is no longer being written.
func TestRemovedUsers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "htpasswd")
	const alice = "alice:$2a$04$33A816fFnBJuFEjnhWvs6uzyP42onmjjJsFk4qqCXtF7XhXuHDnYm\n"
	write := func(text string, age time.Duration) {
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		at := time.Now().Add(-age)
		require.NoError(t, os.Chtimes(file, at, at))
	}
	write(alice+strings.Replace(alice, "alice", "bob", 1), time.Hour)
	p, err := NewPasswords(file, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	created := time.Now().Add(-30 * time.Minute)
	require.False(t, p.Removed("bob", created))
	for _, c := range []struct {
		text string
		age  time.Duration
		want bool
	}{
		{alice, 40 * time.Minute, false}, // this copy of the file predates bob
		{alice, -time.Hour, false},       // the file may still be being written
		{"", 10 * time.Minute, false},
		{alice, 10 * time.Minute, true},
		{alice + "bob $2a$04$33A\n", 10 * time.Minute, false}, // bob's line has a typo
		{alice + "'bob:$2a$04$33A'\n", 10 * time.Minute, false},
		{alice + "bobby:\n#bob:\n", 10 * time.Minute, true},
	} {
		write(c.text, c.age)
		require.Equal(t, c.want, p.Removed("bob", created), "%+v", c)
		require.False(t, p.Removed("alice", created))
	}
}
