package trail

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
)

func isValid(line []byte) bool {
	_, _, ok := splitLine(line)
	return ok && json.Valid(line)
}

// wholeLines omits a last line that is in the middle of its write.
func wholeLines(lines []byte) []byte { return lines[:bytes.LastIndexByte(lines, '\n')+1] }

// endOfDamage returns the offset after the last invalid line, or zero if all lines are valid.
func endOfDamage(lines []byte) int {
	end := len(lines)
	for line := range linesBackward(lines) {
		if !isValid(line) {
			break
		}
		end -= len(line)
	}
	return end
}

// hasZeros detects a bad sector, even in a last line that would otherwise pass for unfinished.
func hasZeros(lines []byte) bool { return bytes.IndexByte(lines, 0) >= 0 }

// hasInvalidLine accepts an unfinished last line.
func hasInvalidLine(lines []byte) bool { return hasZeros(lines) || endOfDamage(wholeLines(lines)) > 0 }

// supersedes reports whether the lines of a longer copy make a shorter copy unnecessary.
func supersedes(ctx context.Context, lines []byte, source Source, shorter File) bool {
	if !hasInvalidLine(lines) {
		return true
	}
	stored, err := source.Read(ctx, shorter)
	if err != nil {
		return false
	}
	prefix, err := shorter.decode(stored, nil)
	return err == nil && bytes.HasPrefix(lines, prefix)
}

// mayDiffer reports whether the other copies of a file can have records that the first one lacks.
// A Keeper compresses no damaged file, so a search need not check the lines of equal archives.
func mayDiffer(first fileCopy, others []fileCopy) bool {
	return slices.ContainsFunc(others, func(c fileCopy) bool { return !first.Compressed || !c.Compressed || c.Length != first.Length })
}

// mend returns the lines of a copy. If some are invalid, it returns the valid lines of all copies,
// each once. isDamaged is then true unless an intact copy reaches beyond the invalid lines.
func (s *search) mend(ctx context.Context, lines []byte, others []fileCopy) (_ []byte, isDamaged bool) {
	end := endOfDamage(lines)
	if end == 0 {
		return lines, false
	}
	merged := appendMissing(nil, lines)
	for _, c := range others {
		other, err := s.load(ctx, c)
		if err != nil {
			continue
		}
		other = wholeLines(other)
		merged = appendMissing(merged, other)
		if len(other) >= end && endOfDamage(other) == 0 {
			return merged, false
		}
	}
	return merged, true
}

// appendMissing appends the valid lines of another copy that merged lacks.
func appendMissing(merged, other []byte) []byte {
	known := make(map[string]bool)
	for line := range bytes.Lines(merged) {
		known[string(line)] = true
	}
	for line := range bytes.Lines(other) {
		if !known[string(line)] && isValid(line) {
			merged = append(merged, line...)
		}
	}
	return merged
}
