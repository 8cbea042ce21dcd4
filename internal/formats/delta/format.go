package delta

// Version identifies the format of deltas.
const Version = 1

// MediaType is the Content-Type of a delta.
const MediaType = "application/vnd.elliptics-registry.delta.v1"

var signature = [...]byte{'E', 'D', 'L', Version}

// These are the kinds of frames.
const (
	heartbeatFrame = iota
	instructionFrame
	lastFrame
)

// maxSection limits each section of a frame, in bytes, both before and after its decompression.
const maxSection = 4 << 20

// instruction is one step of rebuilding the target.
type instruction struct {
	// verbatim is the number of the frame's verbatim bits that are written first.
	verbatim int64
	// count is the number of the base's tokens that are written next. It can also be newCodes.
	count int64
	// jump is the position of those tokens in the base, relative to the end of the previous copy.
	jump int64
}

// newCodes, as the count of an instruction, says that the next verbatim bits are a block's header.
// The following copies use the codes of that block.
const newCodes = -1

// columns is the number of fields of an instruction. Each field has its own section in a frame,
// because similar numbers compress better.
const columns = 3

const (
	// MinSize is the size in bytes of the smallest target that is worth a delta.
	MinSize = 1 << 20
	// maxSizeRatio limits how much the sizes of a base and a target differ. A much smaller base
	// saves little, and a much larger one takes too long to index.
	maxSizeRatio = 8
)

// Suits reports whether a delta is worth trying for files of the given sizes in bytes.
func Suits(baseSize, targetSize int64) bool {
	return targetSize >= MinSize && baseSize >= targetSize/maxSizeRatio && baseSize/maxSizeRatio <= targetSize
}
