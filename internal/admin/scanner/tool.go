package scanner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// Tool is an installed vulnerability scanner.
type Tool struct {
	path string
	// scan runs the tool on the OCI layout in run.image, and converts its output. It also returns
	// the findings that VEX statements have suppressed.
	scan func(ctx context.Context, r *run) (report *scan.Report, suppressed []scan.Finding, err error)
	// settings lists the files that the tool would read from its working directory, unless the
	// environment variable settingsVariable names another file.
	settings         []string
	settingsVariable string
	// knowsSubcomponents is true if the tool applies VEX statements to a product's dependencies.
	knowsSubcomponents bool
	isTrivy            bool
}

// FindTool returns the tool with the given program name or path. The file name must begin with
// "grype" or "trivy". A name without a slash is looked up in the PATH. The name "auto" selects
// Grype if it is in the PATH, and otherwise Trivy.
func FindTool(name string) (*Tool, error) {
	if name == "auto" {
		return findInstalledTool()
	}
	t := new(Tool)
	switch base := filepath.Base(name); {
	case strings.HasPrefix(base, "grype"):
		t.scan = scanWithGrype
		t.settings = []string{".grype.yaml", ".grype.yml", ".grype/config.yaml"}
		t.settingsVariable = "GRYPE_CONFIG"
	case strings.HasPrefix(base, "trivy"):
		t.scan = scanWithTrivy
		t.knowsSubcomponents = true
		t.isTrivy = true
		t.settings = []string{"trivy.yaml"}
		t.settingsVariable = "TRIVY_CONFIG"
	default:
		return nil, fmt.Errorf("%q is not a supported scanner; expected grype, trivy, the path of either program, or auto", name)
	}
	var err error
	if t.path, err = exec.LookPath(name); err != nil {
		return nil, fmt.Errorf("%w; install the scanner, or give its path", err)
	}
	t.path, err = filepath.Abs(t.path) // The tool runs in another directory.
	return t, err
}

func findInstalledTool() (*Tool, error) {
	for _, name := range []string{"grype", "trivy"} {
		if tool, err := FindTool(name); err == nil {
			return tool, nil
		}
	}
	return nil, errors.New("neither grype nor trivy is in the PATH; install one of them, for example in /usr/local/bin, or give its path")
}

// Warning describes a file of settings in this process's working directory that the tool will not
// read, because the tool runs elsewhere. It returns "" if there is no such file.
func (t *Tool) Warning() string {
	if os.Getenv(t.settingsVariable) != "" {
		return ""
	}
	home, _ := os.UserHomeDir() // Without a home directory, no file is in it.
	for _, name := range t.settings {
		path, _ := filepath.Abs(name) // If this fails, so does os.Stat.
		// Grype also reads the hidden files in the home directory.
		isRead := strings.HasPrefix(name, ".grype.") && path == filepath.Join(home, name)
		if _, err := os.Stat(path); err == nil && !isRead {
			return fmt.Sprintf("the scanner runs in an empty directory, so it ignores %s; to use that file, set %s=%[1]s", name, t.settingsVariable)
		}
	}
	return ""
}

// run is the scan of one image. Its directories are below one temporary directory.
type run struct {
	tool   *Tool
	image  string // the directory that holds the image as an OCI layout
	output string // the directory for the tool's output files, including its standard output
	// temp is the tool's working directory and its TMPDIR. The scanner removes the directory,
	// because a tool that is killed cannot delete its own temporary files.
	temp  string
	env   []string // overrides the user's environment
	cache string   // if set, replaces Trivy's cache directory
	// history holds the operator's OpenVEX statements, and otherVEX the arguments that pass the
	// documents in other formats to the tool.
	history  history
	otherVEX []string
	// maxOutput is the maximum total size, in bytes, of the files in the output directory and the
	// tool's standard error.
	maxOutput int64
	// log holds the beginning of the standard error of the last call of exec.
	log []byte
}

func (r *run) file(name string) string { return filepath.Join(r.output, name) }

const (
	stdoutFile = "stdout"
	// outputCheckInterval is how often the size of a running tool's output is checked.
	outputCheckInterval = 100 * time.Millisecond
)

// exec runs the tool until it ends, its output exceeds the limit, or ctx ends.
func (r *run) exec(ctx context.Context, args ...string) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stdout, err := os.Create(r.file(stdoutFile))
	if err != nil {
		return err
	}
	defer stdout.Close()
	stderr := new(logWriter)
	cmd := exec.CommandContext(ctx, r.tool.path, args...)
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.Env = slices.Concat(environment(), r.env, []string{"TMPDIR=" + r.temp})
	// Run the tool in an empty directory, because Trivy and Grype both read ignore lists and
	// settings from their working directory.
	cmd.Dir = r.temp
	killChildrenToo(cmd)
	cmd.WaitDelay = 10 * time.Second
	if err := cmd.Start(); err != nil {
		return err
	}
	defer func() { _ = cmd.Cancel() }() // A tool that crashes may leave children running.
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	check := time.NewTicker(outputCheckInterval)
	defer check.Stop()
	for running := true; running; {
		select {
		case err = <-ended:
			running = false
		case <-check.C:
		}
		if r.outputSize()+stderr.written.Load() > r.maxOutput {
			cancel(fmt.Errorf("the scanner's output exceeded %d MiB", r.maxOutput>>20))
		}
	}
	r.log = stderr.head
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil:
		return fmt.Errorf("%s ended with %w: %s", filepath.Base(r.tool.path), err, stderr.summary())
	}
	return nil
}

// pathVariable matches the names of the tools' environment variables that hold a path.
var pathVariable = regexp.MustCompile(`^(GRYPE|TRIVY|SSL)_(.*_)?(DIR|CONFIG|FILE|IGNOREFILE|CERT|CACERT|POLICY)$`)

// environment returns the environment variables for the tool. It makes the relative paths in the
// tool's own variables absolute, because the tool runs in a different working directory than this
// process.
func environment() []string {
	list := os.Environ()
	for i, entry := range list {
		name, value, _ := strings.Cut(entry, "=")
		if !pathVariable.MatchString(name) || value == "" || strings.HasPrefix(value, "~") {
			continue
		}
		if path, err := filepath.Abs(value); err == nil {
			list[i] = name + "=" + path
		}
	}
	return list
}

func (r *run) outputSize() (bytes int64) {
	entries, _ := os.ReadDir(r.output) // If this fails, decode reports the failure later.
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// decode reads a JSON file that the tool has written.
func (r *run) decode(name string, v any) error {
	if err := readJSON(r.file(name), v); err != nil {
		return fmt.Errorf("%w: %w", errOutput, err)
	}
	return nil
}

var errOutput = errors.New("the scanner's output cannot be read")

// logWriter keeps the beginning and the end of a tool's log.
type logWriter struct {
	head, tail []byte
	written    atomic.Int64
}

func (w *logWriter) Write(p []byte) (int, error) {
	const headSize, size = 1 << 20, 4096
	w.written.Add(int64(len(p)))
	w.head = append(w.head, p[:min(len(p), headSize-len(w.head))]...)
	w.tail = append(w.tail, p[max(len(p)-size, 0):]...)
	w.tail = w.tail[max(len(w.tail)-size, 0):]
	return len(p), nil
}

var (
	colors     = regexp.MustCompile(`\x1b\[[0-9;]*m`)
	errorLevel = regexp.MustCompile(`\b(?:FATAL|ERROR)\b`)
)

// summary returns the part of the tool's log that follows the last FATAL or ERROR marker. If there
// is no such marker, it returns the last line of the log.
func (w *logWriter) summary() string {
	log := strings.TrimSpace(colors.ReplaceAllString(string(w.tail), ""))
	start := strings.LastIndexByte(log, '\n') + 1
	if all := errorLevel.FindAllStringIndex(log, -1); len(all) > 0 {
		start = all[len(all)-1][1]
	}
	if log == "" {
		return "it printed no message"
	}
	return scan.CleanText(strings.Join(strings.Fields(log[start:]), " "))
}

// newFinding returns a finding for an advisory and its related names. If exactly one of these names
// is a CVE ID, that name becomes the finding's ID, so that a vulnerability has the same ID with
// Trivy and with Grype.
func newFinding(advisory string, related []string, severity string) scan.Finding {
	names := slices.Concat([]string{advisory}, related)
	for i, name := range names {
		names[i] = strings.Join(strings.Fields(name), "-") // Some advisories have spaces in their names.
	}
	f := scan.Finding{ID: names[0]}
	slices.Sort(names)
	f.Aliases = slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
	if cves := cvesIn(f.Aliases); len(cves) == 1 {
		f.ID = cves[0]
	}
	severity = strings.ToLower(severity)
	if severity == "negligible" {
		severity = "low"
	}
	f.Severity, _ = scan.ParseSeverity(severity) // An unrecognized severity becomes scan.Unknown.
	return f
}
