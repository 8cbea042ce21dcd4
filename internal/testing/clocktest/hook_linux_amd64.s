#include "textflag.h"

GLOBL original<>(SB), NOPTR, $8

// steppedClock wraps clock_gettime, with the calling convention of C. DI is the clock, of which
// 0 is the wall clock, and SI points to the timespec.
TEXT steppedClock<>(SB), NOSPLIT|NOFRAME, $0
	PUSHQ SI
	PUSHQ DI
	PUSHQ DI // aligns the stack
	MOVQ  original<>(SB), AX
	CALL  AX
	POPQ  DI
	POPQ  DI
	POPQ  SI
	MOVQ  ·offset(SB), CX
	TESTL DI, DI
	JNE   add
	ADDQ  ·wallError(SB), CX

add:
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
