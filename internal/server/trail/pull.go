package trail

import (
	"encoding/json"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonescape"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// appendPull is like Line for the fields that a pull has. It avoids reflection, which would
// take a tenth of the request's time.
func appendPull(lines []byte, r *access.Record) []byte {
	lines = append(lines, `{"time":"`...)
	lines = r.Time.UTC().AppendFormat(lines, time.RFC3339Nano)
	lines = append(lines, `","action":"pull"`...)
	lines = appendField(lines, `,"user":`, r.User)
	lines = appendField(lines, `,"client":`, r.Client)
	lines = appendField(lines, `,"repository":`, r.Repository)
	if len(r.Tags) > 0 {
		lines = append(appendString(append(lines, `,"tags":[`...), r.Tags[0]), ']')
	}
	lines = appendField(lines, `,"digest":`, string(r.Digest))
	lines = appendField(lines, `,"token":`, r.Token)
	lines = appendField(lines, `,"rule":`, r.Rule)
	lines = appendField(lines, `,"request":`, r.Request)
	if r.Scanner {
		lines = append(lines, `,"scanner":true`...)
	}
	if r.PushCheck {
		lines = append(lines, `,"push_check":true`...)
	}
	return append(lines, "}\n"...)
}

func appendField(lines []byte, key, value string) []byte {
	if value == "" {
		return lines
	}
	return appendString(append(lines, key...), value)
}

func appendString(lines []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			quoted, _ := json.Marshal(s) // It accepts every string.
			return append(lines, jsonescape.Controls(quoted)...)
		}
	}
	return append(append(append(lines, '"'), s...), '"')
}
