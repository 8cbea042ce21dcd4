package cli

import (
	"io"
	"io/fs"
	"os"
)

// RestrictOutput removes permissions from the file that is about to receive a secret, because a
// shell usually creates the target of a redirection world-readable. It leaves any other output
// alone, and also a file that belongs to another user.
func RestrictOutput(w io.Writer, remove fs.FileMode) {
	f, isFile := w.(*os.File)
	if !isFile {
		return
	}
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
		_ = f.Chmod(info.Mode().Perm() &^ remove)
	}
}
