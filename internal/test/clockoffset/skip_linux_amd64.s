#include "textflag.h"

GLOBL kernelClock<>(SB), NOPTR, $8

// func wrapClock() bool
TEXT ·wrapClock(SB), NOSPLIT, $0-1
	MOVQ  runtime·vdsoClockgettimeSym(SB), AX
	TESTQ AX, AX
	JZ    missing
	MOVQ  AX, kernelClock<>(SB)
	LEAQ  shiftedClock<>(SB), AX
	MOVQ  AX, runtime·vdsoClockgettimeSym(SB)
	MOVB  $1, ret+0(FP)
	RET

missing:
	MOVB $0, ret+0(FP)
	RET

// shiftedClock is clock_gettime with the C calling convention. SI points to the result, which begins with the seconds.
TEXT shiftedClock<>(SB), NOSPLIT|NOFRAME, $0
	PUSHQ SI
	MOVQ  kernelClock<>(SB), AX
	CALL  AX
	POPQ  SI
	MOVQ  ·skippedSeconds(SB), CX
	ADDQ  CX, (SI)
	RET
