package quorum

const (
	MarkInterval     = markInterval
	LastWriteTimeout = lastWriteTimeout
	LastMarkTimeout  = lastMarkTimeout
)
