package config

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
)

// These are the values of storage.elliptics.nodeflags. They are the flags of the Elliptics C++
// library that apply to a client, and keep the names that they have in that library.
const (
	// FlagMixStates makes the client prefer the faster groups when it reads content.
	FlagMixStates = "mix_states"
	// FlagRandomizeStates reads content from a random group.
	FlagRandomizeStates = "randomize_states"
	// FlagNoChecksum tells the Elliptics servers not to use their own checksums. The registry still
	// verifies the checksums that it stores with the data.
	FlagNoChecksum = "no_csum"
	// FlagNoRouteList makes the client connect only to the configured nodes, instead of discovering
	// further nodes from their routing tables.
	FlagNoRouteList = "no_route_list"
)

// serverFlags lists the flags of the Elliptics library that apply only to storage nodes, and that a
// client must therefore not set.
var serverFlags = []string{"join", "join_network", "keeps_ids_in_cluster"}

func flagNames() []string {
	return []string{FlagMixStates, FlagNoChecksum, FlagNoRouteList, FlagRandomizeStates}
}

// CheckFlag returns an error unless the name is one of the Elliptics flags that apply to a client,
// such as "mix_states".
func CheckFlag(name string) error {
	switch {
	case slices.Contains(flagNames(), name):
		return nil
	case slices.Contains(serverFlags, name):
		return fmt.Errorf("the flag %s applies only to nodes; a client accepts %s", name, strings.Join(flagNames(), ", "))
	}
	return fmt.Errorf("unknown flag %s%s", name, suggest.DidYouMean(name, flagNames()))
}

// ClientConfig returns the configuration of the Elliptics client for these parameters. The client
// uses the given logger, unless the key loglevel or logfile is set. ClientConfig fails if the log
// file cannot be written.
func (p *Parameters) ClientConfig(logger *slog.Logger) (elliptics.Config, error) {
	own, err := p.clientLogger()
	if own != nil {
		logger = own
	}
	return elliptics.Config{
		Remotes:      p.Nodes,
		WaitTimeout:  p.WaitTimeout,
		CheckTimeout: p.CheckTimeout,
		Connections:  p.NetThreads,
		KnownOnly:    p.Flag(FlagNoRouteList),
		Logger:       logger,
	}, err
}

// clientLogger returns a separate logger for the Elliptics client, or nil if neither of the keys
// loglevel and logfile is set.
func (p *Parameters) clientLogger() (*slog.Logger, error) {
	if p.LogLevel == nil && p.LogFile == "" {
		return nil, nil
	}
	level := slog.LevelWarn
	if p.LogLevel != nil {
		level = *p.LogLevel
	}
	var out io.Writer
	switch p.LogFile {
	case "", "/dev/stderr", "dev/stderr": // The guide of docker-registry's Elliptics driver omitted the leading slash.
		out = os.Stderr
	case "/dev/stdout", "dev/stdout":
		out = os.Stdout
	default:
		out = logFile(p.LogFile)
		if _, err := out.Write(nil); err != nil {
			return nil, fmt.Errorf("%slogfile: %w", prefix, err)
		}
	}
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level, ReplaceAttr: nameLevel})), nil
}

// nameLevel makes the log show the Elliptics client's custom log levels by the names that the
// configuration uses, instead of as DEBUG+3 and DEBUG+2.
func nameLevel(_ []string, a slog.Attr) slog.Attr {
	if a.Key != slog.LevelKey {
		return a
	}
	switch a.Value.Any() {
	case elliptics.LevelConnections:
		return slog.String(a.Key, "INFO")
	case elliptics.LevelFailures:
		return slog.String(a.Key, "NOTICE")
	}
	return a
}

// CheckLogFile returns an error if the Elliptics client's log file cannot be written. ClientConfig
// would fail with the same error. If the check creates the file, CheckLogFile removes it again.
func (p *Parameters) CheckLogFile() error {
	if p.LogFile == "" {
		return nil
	}
	_, err := os.Stat(p.LogFile)
	isNew := errors.Is(err, fs.ErrNotExist)
	if _, err := p.clientLogger(); err != nil {
		return err
	}
	if isNew {
		// Remove the file that clientLogger has created. If LogFile is a special name such as
		// dev/stderr, no file was created, and Remove fails harmlessly.
		_ = os.Remove(p.LogFile)
	}
	return nil
}

// logFile is a writer that reopens the file for each message, so that the file can be rotated at
// any time without a signal.
type logFile string

func (f logFile) Write(b []byte) (int, error) {
	file, err := os.OpenFile(string(f), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	return file.Write(b)
}
