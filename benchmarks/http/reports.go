package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

// report is a command or a web page whose cost grows with the size of the registry.
type report struct {
	key  string
	args []string // the command's arguments; nil if the report is a web page
	path string   // the web page's URL path; empty if the report is a command
}

// allReports lists the commands and web pages that runReports measures. It omits pages that need
// extra registry configuration. Without "wait=1", a slow page would answer before it has a result.
var allReports = []report{
	{key: "ls", args: []string{"ls"}},
	{key: "du", args: []string{"du"}},
	{key: "garbage-collect", args: []string{"garbage-collect", "--dry-run"}},
	{key: "page-repositories", path: "/ui/"},
	{key: "page-repository", path: "/ui/repository/filled/base"},
	{key: "page-image", path: "/ui/image/filled/base:1"},
	{key: "page-search", path: "/ui/search?q=base&wait=1"},
	{key: "page-vulnerabilities", path: "/ui/vulnerabilities?wait=1"},
	{key: "page-deleted", path: "/ui/deleted?wait=1"},
	{key: "page-space", path: "/ui/space?wait=1"},
	{key: "page-status", path: "/ui/status?wait=1"},
	{key: "page-cluster", path: "/ui/cluster"},
}

// cost is the result of running one report once.
type cost struct {
	seconds    float64
	cpu        float64 // CPU time of the command and the server together, in seconds
	peak       int64   // peak RSS of the command, in bytes; 0 for a page
	serverPeak int64   // peak RSS of the server, in bytes
}

// runReports measures each report (a command or a web page) over several rounds, and prints the
// medians. With -old, the old and the new program take turns on the same store.
//
// The server is restarted for every measurement. Otherwise, a report could benefit from caches that
// an earlier report has filled, or compete with background work that an earlier page has started.
func runReports(ctx context.Context, o options, _ comparison) error {
	reports, err := selectByKey(allReports, func(r report) string { return r.key }, o.rows)
	if err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(o.store, "data")); o.store == "" || err != nil {
		return errors.New("reports needs -store with a directory that growth has filled")
	}
	names, programs := []string{"new"}, []string{o.ours}
	if o.old != "" {
		names, programs = []string{"old", "new"}, []string{o.old, programs[0]}
	}
	printHead(os.Stdout, "report", []string{"program", "seconds", "CPU seconds", "command's peak MiB", "server's peak MiB"})
	for _, r := range reports {
		costs := make([][]cost, len(programs))
		for round, i := range interleave(0, o.rounds, len(programs)) {
			c, err := r.measure(ctx, programs[i], o.store)
			if err != nil {
				return fmt.Errorf("%s, %s: %w", r.key, names[i], err)
			}
			say("%s, round %d, %s: %.2f s", r.key, round+1, names[i], c.seconds)
			costs[i] = append(costs[i], c)
		}
		for i, name := range names {
			printRow(os.Stdout, append([]string{r.key, name}, medians(costs[i])...))
		}
	}
	return nil
}

// medians returns the median of each field of the costs, as cells of the table.
func medians(costs []cost) []string {
	var seconds, cpu, peak, serverPeak []float64
	for _, c := range costs {
		seconds = append(seconds, c.seconds)
		cpu = append(cpu, c.cpu)
		peak = append(peak, float64(c.peak>>20))
		serverPeak = append(serverPeak, float64(c.serverPeak>>20))
	}
	return []string{
		fmt.Sprintf("%.2f", median(seconds)), fmt.Sprintf("%.2f", median(cpu)),
		fmt.Sprintf("%.0f", median(peak)), fmt.Sprintf("%.0f", median(serverPeak)),
	}
}

// measure starts a server on the store, runs the report once, and stops the server.
func (r report) measure(ctx context.Context, program, store string) (c cost, err error) {
	s, err := ours("", program, 1).start(ctx, setup{dir: store})
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, s.stop()) }()
	ctx, cancel := context.WithTimeout(ctx, rowTimeout)
	defer cancel()
	u := &usage{server: s}
	u.Begin()
	began := time.Now()
	if r.path != "" {
		err = awaitPage(ctx, s.url+r.path)
	} else {
		c, err = runCommand(ctx, program, append(r.args, "--config", filepath.Join(store, "config.yml")))
	}
	c.seconds = time.Since(began).Seconds()
	u.End()
	c.cpu += u.after.cpu - u.before.cpu
	c.serverPeak = u.after.peak
	return c, errors.Join(err, u.err)
}

// runCommand runs a program, and returns its CPU time and its peak RSS.
func runCommand(ctx context.Context, program string, args []string) (c cost, err error) {
	var messages bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = &messages
	if err := cmd.Run(); err != nil {
		return c, fmt.Errorf("%w: %s", err, &messages)
	}
	c.cpu = (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
	c.peak = cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss << 10 // Linux counts in KiB.
	return c, nil
}

// awaitPage reloads a page until it is complete, because even with "wait=1", a wait is limited.
func awaitPage(ctx context.Context, url string) error {
	for {
		page, err := fetchPage(ctx, url)
		if err != nil {
			return err
		}
		if !bytes.Contains(page, []byte(" data-reload")) {
			return nil
		}
	}
}

// fetchPage requests a page as a browser does.
func fetchPage(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", "text/html")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, errors.New(response.Status)
	}
	return io.ReadAll(response.Body)
}
