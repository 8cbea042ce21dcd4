package yamldoc

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

var (
	errorLine  = regexp.MustCompile(`^line ([0-9]+): `)
	codeFence  = regexp.MustCompile("^\\s*(```|~~~)")
	tabIndent  = regexp.MustCompile(`^ *\t\s*[^\s#]`)
	oddSpacing = regexp.MustCompile(`^[^#]*[` + Invisible + `]`)
	badAnchor  = regexp.MustCompile(`^unknown anchor '(.*)' referenced`)
	yamlKey    = regexp.MustCompile(`^(?:"[^"]*"|'[^']*'|[^\s"'#\[{][^#]*?)\s*:(?:\s|$)`)
	blockText  = regexp.MustCompile(`(?:^|[:\s-])[|>][-+0-9]*\s*(?:#.*)?$`)

	controlCharacter = regexp.MustCompile(`[^\P{Cc}\t\r\x85]`) // those that YAML forbids
)

// explain replaces a syntax error of the YAML parser with an error that names the likely cause and
// its line. The parser's own errors give only the line on which the enclosing section begins, or no
// line at all.
func explain(text []byte, err error) error {
	lines := strings.Split(string(text), "\n")
	for i, line := range lines {
		switch {
		case strings.Contains(line, "\x00"):
			return atLine(i+1, "the line has a zero byte; save the file as UTF-8, or restore it if it is damaged")
		case controlCharacter.MatchString(line):
			return atLine(i+1, "the line has the control character %q; remove it", controlCharacter.FindString(line))
		case codeFence.MatchString(line):
			return atLine(i+1, "%s is Markdown, not YAML; remove the line", strings.TrimSpace(line)[:3])
		case strings.HasPrefix(line, "%YAML 1.2"):
			return atLine(i+1, "the directive %%YAML 1.2 is not supported; remove the line")
		case tabIndent.MatchString(line):
			return atLine(i+1, "the line begins with a tab; YAML needs spaces")
		case oddSpacing.MatchString(line):
			return atLine(i+1, "the line has a no-break space or another invisible character; replace it with a space")
		}
	}
	if line, why := misplaced(lines); line > 0 {
		return atLine(line, "%s", why)
	}
	why := strings.Join(strings.Fields(strings.TrimPrefix(err.Error(), "yaml: ")), " ")
	line := 0
	if m := errorLine.FindStringSubmatch(why); m != nil {
		line, _ = strconv.Atoi(m[1])
		why = why[len(m[0]):]
		if strings.HasPrefix(why, "did not find expected") {
			line++ // The parser counts lines from 0 in these messages.
		}
	}
	if m := badAnchor.FindStringSubmatch(why); m != nil {
		for i, l := range lines {
			if strings.Contains(l, "*"+m[1]) {
				line = i + 1
				break
			}
		}
		why = "* refers to an unknown anchor" // Omit the name, which may be part of a password.
	}
	for _, quotes := range []string{"cannot start any token", "expected node content", "anchor", "alias", "tag", "expected whitespace", "alphabetic", "mapping values are not allowed"} {
		if strings.Contains(why, quotes) {
			why += "; text with special characters needs 'quotes'"
			break
		}
	}
	return atLine(min(max(line, 1), len(lines)), "%s", why)
}

// level is one level of indentation. It records the column at which the keys or list items of a
// section begin.
type level struct{ column, line int }

// misplaced finds the first line with a structural mistake, and describes the mistake. It detects
// indentation that matches none of the lines above, a missing key, and a bracket or quote that is
// never closed. It returns line 0 if there is no such line.
func misplaced(lines []string) (line int, why string) {
	var levels []level
	opens := true // whether the previous line lets this line begin a nested section
	plain := 0    // the previous line's number if that line lacks a key, otherwise 0
	for i := 0; i < len(lines); i++ {
		content := strings.TrimLeft(lines[i], " ")
		column := len(lines[i]) - len(content)
		content = strings.TrimRight(content, " \r\t")
		if content == "" || content[0] == '#' || column == 0 && (content[0] == '%' || content == "---" || content == "...") {
			continue
		}
		top := level{column: -1}
		var left level // the outermost indentation level that this line closes
		for len(levels) > 0 {
			top = levels[len(levels)-1]
			if top.column <= column {
				break
			}
			left = top
			levels = levels[:len(levels)-1]
			top = level{column: -1}
		}
		isItem := content == "-" || strings.HasPrefix(content, "- ")
		hasKey := isItem || yamlKey.MatchString(content)
		switch {
		case plain > 0 && hasKey && top == (level{column, plain}):
			return plain, "expected a key and a value; write key: value, with a space after the colon"
		case top.column == column:
			levels[len(levels)-1].line = i + 1
		case left.line > 0:
			return i + 1, indented(column, left)
		case opens:
			levels = append(levels, level{column, i + 1})
		case hasKey:
			return i + 1, indented(column, top)
		}
		for isItem { // The content after a dash starts a new level.
			rest := strings.TrimLeft(content[1:], " ")
			if rest == "" || rest[0] == '#' {
				break
			}
			column += len(content) - len(rest)
			content = rest
			isItem = strings.HasPrefix(content, "- ")
			if isItem || yamlKey.MatchString(content) {
				levels = append(levels, level{column, i + 1})
			}
		}
		opens, plain = content == "-" || yamlKey.MatchString(content), 0
		if !hasKey {
			plain = i + 1
		}
		value := yamlKey.ReplaceAllString(content, "")
		if blockText.MatchString(content) { // Skip the lines of the block scalar.
			for i+1 < len(lines) && (strings.TrimSpace(lines[i+1]) == "" || strings.HasPrefix(lines[i+1], strings.Repeat(" ", column+1))) {
				i++
			}
			opens = false
			continue
		}
		end, open := closed(lines, i, value)
		if open != 0 {
			return i + 1, fmt.Sprintf("the %c is never closed", open)
		}
		value = strings.TrimSpace(value)
		if value != "" && value[0] != '#' && value[0] != '&' && value[0] != '!' {
			opens = false
		}
		i = end
	}
	return 0, ""
}

func indented(column int, other level) string {
	return fmt.Sprintf("wrong indentation: it begins in column %d, and line %d in column %d; the keys of a section begin in the same column", column+1, other.line, other.column+1)
}

// closed returns the index of the line on which a value ends, given that the value begins on
// lines[i]. A value in brackets or quotes can span several lines. If a bracket or quote is never
// closed, the second result is the character that opened it.
func closed(lines []string, i int, value string) (end int, open byte) {
	var stack []byte
	var quote, before byte
	for at := i; ; at++ {
		before = ' '
		for j := 0; j < len(value); j++ {
			c := value[j]
			switch {
			case quote != 0:
				if quote == '"' && c == '\\' {
					j++
				} else if c == quote {
					quote = 0
				}
			case c == '#' && (before == ' ' || j == 0):
				j = len(value)
			case strings.IndexByte(" ,[{:-", before) >= 0 && (c == '"' || c == '\''):
				quote = c
			case (c == '[' || c == '{') && (len(stack) > 0 || strings.TrimSpace(value[:j]) == ""):
				stack = append(stack, c)
			case (c == ']' || c == '}') && len(stack) > 0:
				stack = stack[:len(stack)-1]
			}
			before = c
		}
		if quote == 0 && len(stack) == 0 {
			return at, 0
		}
		if at+1 == len(lines) {
			if quote != 0 {
				return at, quote
			}
			return at, stack[0]
		}
		value = lines[at+1]
	}
}
