#include "textflag.h"

GLOBL original<>(SB), NOPTR, $8

// steppedClock wraps clock_gettime, with the calling convention of C. SI points to the timespec.
TEXT steppedClock<>(SB), NOSPLIT|NOFRAME, $0
	PUSHQ SI
	MOVQ  original<>(SB), AX
	CALL  AX
	POPQ  SI
	MOVQ  ·offset(SB), CX
	ADDQ  CX, (SI)
	RET

// func hookClock() bool
TEXT ·hookClock(SB), NOSPLIT, $0-1
	MOVQ  runtime·vdsoClockgettimeSym(SB), AX
	TESTQ AX, AX
	SETNE ret+0(FP)
	JEQ   done
	MOVQ  AX, original<>(SB)
	LEAQ  steppedClock<>(SB), AX
	MOVQ  AX, runtime·vdsoClockgettimeSym(SB)

done:
	RET
