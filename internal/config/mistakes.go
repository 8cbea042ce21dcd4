package config

import (
	"fmt"
	"slices"
	"strings"
)

type mistake struct {
	line     int    // line in the file; 0 if unknown
	variable string // environment variable that set the key, if any
	key      string // the key with the mistake, such as http.addr; may be empty
	text     string
}

// mistakes is an error with one line per mistake.
type mistakes []mistake

func (m mistakes) Error() string { return m.in("") }

// exampleHost is the value of http.host that messages suggest.
const exampleHost = "https://registry.example.org"

// maxMistakes limits the number of mistakes that an error lists.
const maxMistakes = 50

// in formats the mistakes as an error message that names the given file.
func (m mistakes) in(file string) string {
	lines := m[:min(len(m), maxMistakes)].lines(file)
	if more := len(m) - maxMistakes; more > 0 {
		lines = append(lines, mistake{text: fmt.Sprintf("and %d more", more)}.in(file))
	}
	return strings.Join(lines, "\n")
}

func (m mistakes) lines(file string) (lines []string) {
	for _, one := range m {
		lines = append(lines, one.in(file))
	}
	return lines
}

// withoutLines returns a copy of the mistakes without line numbers. It is used if the checked YAML
// was generated or converted, because the numbers would not match any file of the user.
func (m mistakes) withoutLines() mistakes {
	m = slices.Clone(m)
	for i := range m {
		m[i].line = 0
	}
	return m
}

func (m mistake) in(file string) string {
	var place string
	switch {
	case m.variable != "":
		place = "environment: " + m.variable + ": "
	case file == "" && m.line > 0:
		place = fmt.Sprintf("line %d: ", m.line)
	case m.line > 0:
		place = fmt.Sprintf("%s:%d: ", file, m.line)
	case file != "":
		place = file + ": "
	}
	if m.key != "" {
		place += m.key + ": "
	}
	return place + m.text
}
