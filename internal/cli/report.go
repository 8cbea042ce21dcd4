package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonescape"
)

// ReportFlags select the format of a long command's report: text, JSON, or text with the JSON in a
// file.
type ReportFlags struct {
	file  string // value of --report
	JSON  bool
	Quiet bool
}

// stdoutReport is the value of --report that selects the standard output.
const stdoutReport = "-"

// AddFlags defines the flags --report, --json, and --quiet. quietHelp completes the help text of
// --quiet, and says what the flag does besides hiding the progress.
func (f *ReportFlags) AddFlags(cmd *cobra.Command, quietHelp string) {
	cmd.Flags().StringVar(&f.file, "report", "", "also write a JSON report to this `file`, or to the standard output with -")
	cmd.Flags().BoolVar(&f.JSON, "json", false, "print a JSON report instead of text")
	cmd.Flags().BoolVarP(&f.Quiet, "quiet", "q", false, "show no progress, and "+quietHelp)
}

// Check verifies that the report can be written, before a run that may take hours.
func (f *ReportFlags) Check() error {
	if f.file == stdoutReport {
		f.file, f.JSON = "", true
	}
	if f.file == "" {
		return nil
	}
	if err := f.checkPlace(); err != nil {
		return UsageError{Err: fmt.Errorf("--report: %w", err)}
	}
	return nil
}

func (f *ReportFlags) checkPlace() error {
	path, direct, err := reportPlace(f.file)
	if err != nil {
		return err
	}
	if direct {
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return file.Close()
	}
	return atomicfile.CheckWritable(path)
}

// Write encodes the reports as consecutive JSON documents. With --json, it prints them to out. If
// --report names a file, it atomically replaces that file with them. Without either flag, it does
// nothing.
func (f *ReportFlags) Write(out io.Writer, reports ...any) error {
	if f.file == "" && !f.JSON {
		return nil
	}
	var b []byte
	for _, r := range reports {
		one, err := json.MarshalIndent(r, "", "  ")
		if err != nil {
			return fmt.Errorf("report: %w", err)
		}
		b = append(append(b, jsonescape.Controls(one)...), '\n')
	}
	if f.JSON {
		if _, err := out.Write(b); err != nil {
			return fmt.Errorf("report: %w", err)
		}
	}
	if f.file != "" {
		if err := replaceFile(f.file, b); err != nil {
			return fmt.Errorf("--report: %w", err)
		}
	}
	return nil
}

// WriteJSONLine writes v as one line of JSON that is safe for a terminal.
func WriteJSONLine(out io.Writer, v any) error {
	line, err := json.Marshal(v)
	if err == nil {
		_, err = out.Write(append(jsonescape.Controls(line), '\n'))
	}
	return err
}

// Text returns the writer for the text form of a report. It escapes control characters, and
// discards everything if JSON was requested.
func (f *ReportFlags) Text(out io.Writer) io.Writer {
	if f.JSON {
		return io.Discard
	}
	return printableLines{out}
}

func replaceFile(name string, b []byte) error {
	path, direct, err := reportPlace(name)
	if err != nil {
		return err
	}
	if direct {
		return os.WriteFile(path, b, 0)
	}
	return atomicfile.Write(path, b, 0o644)
}

// reportPlace returns the path to write a report to, with symbolic links resolved. The caller
// normally writes a temporary file and renames it to this path, and a rename onto a link would
// replace the link instead of its target.
//
// If isDeviceOrPipe is true, the caller must write to the path directly, without a rename.
func reportPlace(name string) (path string, isDeviceOrPipe bool, err error) {
	path = name
	if resolved, err := filepath.EvalSymlinks(name); err == nil {
		path = resolved
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return path, false, nil
	case err != nil:
		return "", false, err
	case info.IsDir():
		return "", false, fmt.Errorf("%s is a directory; give a file", name)
	}
	return path, !info.Mode().IsRegular(), nil
}

// WantsJSON reports whether the report is written as JSON, to the standard output or to a file.
func (f *ReportFlags) WantsJSON() bool { return f.JSON || f.file != "" }
