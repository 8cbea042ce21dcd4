package cli

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/sirupsen/logrus"
	"github.com/spf13/cobra"
	"github.com/vbauerster/cupwriter"
	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"
	"golang.org/x/term"
)

// Stage is the current step of a long command, and its progress.
type Stage struct {
	Name  string
	Done  int64
	Total int64  // 0 if unknown
	Unit  string // unit of Done and Total, such as UnitBytes; if it is empty, no numbers are shown
	// Left is the caller's estimate of the remaining time for all stages together. If it is 0, the
	// remaining time of this stage is estimated from the stage's rate, and shown instead.
	Left time.Duration
	Note string // optional text that is shown at the end of the progress line
}

// UnitBytes is the Stage.Unit for sizes, which are shown with binary prefixes.
const UnitBytes = "bytes"

const (
	// lineInterval is the time between two progress lines if the output is not a terminal.
	lineInterval = 10 * time.Second
	// pollInterval is how often Follow updates the progress.
	pollInterval = 200 * time.Millisecond
	// minRateTime is how long a stage must last before its rate is shown.
	minRateTime = time.Second
	// barWidth is the width of the bar alone, in columns.
	barWidth = 22
)

// Progress shows the progress of a command. On a terminal it draws a status line that disappears at
// the end; elsewhere it prints a line periodically. The command's other output must go through
// Stdout and Stderr, so that this output appears above the status line.
type Progress struct {
	name string
	bars *mpb.Progress // nil if the output is not a terminal, or in quiet mode
	bar  *mpb.Bar
	out  io.Writer
	err  io.Writer

	stop    chan struct{}
	running sync.WaitGroup

	mu    sync.Mutex
	now   Stage
	begun time.Time // when the current stage began
	first int64     // value of Done when the current stage began
	ended bool
}

// StartProgress shows progress on the command's standard error, unless quiet is set. The caller
// must call End.
func StartProgress(cmd *cobra.Command, quiet bool) *Progress {
	p := newProgress(cmd.Name(), cmd.OutOrStdout(), cmd.ErrOrStderr(), quiet, lineInterval)
	logrus.SetOutput(p.Stderr()) // keep log lines above the status line
	return p
}

func newProgress(name string, out, errOut io.Writer, quiet bool, every time.Duration) *Progress {
	p := &Progress{name: name, out: out, err: errOut, stop: make(chan struct{})}
	switch {
	case quiet:
	case canRedraw(errOut):
		console := cupwriter.New(fromFirstColumn{errOut}, false)
		console.SetTermFd(int(errOut.(*os.File).Fd()))
		p.bars = mpb.New(mpb.WithConsoleWriter(console))
		bar, spinner := mpb.BarStyle().Build(), mpb.SpinnerStyle("|", "/", "-", "\\").Build()
		filler := mpb.BarFillerFunc(func(w io.Writer, stat decor.Statistics) error {
			if stat.AvailableWidth < 2 {
				return nil
			}
			stat.AvailableWidth--
			if _, err := io.WriteString(w, " "); err != nil {
				return err
			}
			at, _ := p.at()
			if at.Total <= 0 {
				stat.RequestedWidth = 1
				return spinner.Fill(w, stat)
			}
			stat.RequestedWidth = barWidth
			stat.Total = at.Total
			stat.Current = min(at.Done, at.Total)
			return bar.Fill(w, stat)
		})
		// Package mpb normally puts a space on each side of the bar, but drops both spaces on a
		// narrow terminal. To keep the spacing at any width, turn them off with BarFillerTrim. The
		// bar and the numbers after it print their own leading spaces instead.
		p.bar = p.bars.New(0, drawn{filler}, mpb.BarFillerTrim(),
			mpb.PrependDecorators(decor.Any(func(decor.Statistics) string {
				at, _ := p.at()
				return p.title(at)
			})),
			mpb.AppendDecorators(decor.Any(func(decor.Statistics) string {
				at, rate := p.at()
				return " " + at.numbers(rate)
			})))
	default:
		p.running.Go(func() { p.lines(every) })
	}
	return p
}

// fromFirstColumn is a writer that begins each redraw of the status line with a carriage return.
// When the terminal echoes a key, such as "^C", the cursor moves to the right. Without the carriage
// return, the next redraw would leave the start of the old line on the screen.
type fromFirstColumn struct{ terminal io.Writer }

func (f fromFirstColumn) Write(b []byte) (int, error) {
	n, err := f.terminal.Write(append([]byte{'\r'}, b...))
	return max(n-1, 0), err
}

// drawn adapts a BarFiller to mpb.BarFillerBuilder.
type drawn struct{ mpb.BarFiller }

func (d drawn) Build() mpb.BarFiller { return d.BarFiller }

// canRedraw reports whether w is a terminal that can update a line.
func canRedraw(w io.Writer) bool { return os.Getenv("TERM") != "dumb" && IsTerminal(w) }

// IsTerminal reports whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// lines prints the progress periodically until End is called.
func (p *Progress) lines(every time.Duration) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	last := ""
	for {
		select {
		case <-tick.C:
			if at, rate := p.at(); at.Name != "" {
				line := p.title(at)
				if numbers := at.numbers(rate); numbers != "" {
					line += ": " + numbers
				}
				if line != last { // do not repeat an unchanged line
					fmt.Fprintln(p.err, line)
				}
				last = line
			}
		case <-p.stop:
			return
		}
	}
}

// Update sets the current progress.
func (p *Progress) Update(s Stage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.Name != p.now.Name {
		p.begun, p.first = time.Now(), s.Done
	}
	p.now = s
}

// Follow keeps the displayed progress up to date until End is called. It polls the callback "now"
// in the background for the current stage.
func (p *Progress) Follow(now func() Stage) {
	p.Update(now())
	p.running.Go(func() {
		tick := time.NewTicker(pollInterval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				p.Update(now())
			case <-p.stop:
				return
			}
		}
	})
}

// at returns the current stage and its average rate in units per second. The rate is 0 if it is not
// known yet.
func (p *Progress) at() (Stage, float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	passed := time.Since(p.begun)
	if passed < minRateTime {
		return p.now, 0
	}
	return p.now, float64(p.now.Done-p.first) / passed.Seconds()
}

// End removes the status line. It may be called more than once.
func (p *Progress) End() {
	p.mu.Lock()
	ended := p.ended
	p.ended = true
	p.mu.Unlock()
	if ended {
		return
	}
	close(p.stop)
	p.running.Wait()
	logrus.SetOutput(p.err)
	if p.bars != nil {
		p.bar.Abort(true)
		p.bars.Wait()
	}
}

// Stdout returns the writer for standard output while progress is shown.
func (p *Progress) Stdout() io.Writer {
	if p.bars == nil || !IsTerminal(p.out) {
		return p.out
	}
	return above{p, p.out}
}

// Stderr returns the writer for standard error while progress is shown.
func (p *Progress) Stderr() io.Writer {
	if p.bars == nil {
		return p.err
	}
	return above{p, p.err}
}

// above is a writer that prints complete lines above the status line. It assumes that its output
// and the status line are on the same terminal.
type above struct {
	p *Progress
	w io.Writer
}

func (a above) Write(b []byte) (int, error) {
	if n, err := a.p.bars.Write(b); err == nil {
		return n, nil
	}
	return a.w.Write(b) // The status line has been removed, so write directly.
}

func (p *Progress) title(s Stage) string {
	if s.Name == "" {
		return p.name
	}
	return p.name + ": " + s.Name
}

// numbers returns the text that follows the stage's name: the amount done, the rate, the remaining
// time, and the note.
func (s Stage) numbers(rate float64) string {
	if s.Name == "" {
		return ""
	}
	text := s.counted(rate)
	if s.Note != "" {
		text += "; " + s.Note
	}
	return text
}

func (s Stage) counted(rate float64) string {
	if s.Unit == "" {
		return ""
	}
	count, unit := humanize.Comma, " "+s.Unit
	if s.Unit == UnitBytes {
		count, unit = Size, ""
	}
	text := count(s.Done)
	if s.Total > 0 {
		text += fmt.Sprintf(" of %s", count(s.Total))
	}
	text += unit
	if s.Total > 0 {
		text += fmt.Sprintf(" (%d%%)", int64(100*(float64(s.Done)/float64(s.Total))))
	}
	if rate <= 0 {
		return text
	}
	text += fmt.Sprintf(", %s/s", count(int64(rate)))
	left := s.Left
	if left == 0 {
		left = time.Duration(float64(s.Total-s.Done) / rate * float64(time.Second))
	}
	if left > 0 {
		text += fmt.Sprintf(", %s left", left.Round(time.Second))
	}
	return text
}

// Size formats a number of bytes with a binary prefix, as in "1.5 MiB".
func Size(n int64) string { return humanize.IBytes(uint64(max(n, 0))) }
