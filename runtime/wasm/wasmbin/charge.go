package wasmbin

// fuelPrepayment is the fuel that must already have been charged when execution reaches a position. If every path from
// there traps, alwaysTraps is set and the amount is irrelevant.
type fuelPrepayment struct {
	fuelUnits   int64
	alwaysTraps bool
}

// blockPrepayments holds the fuel that must be prepaid at the branch targets of one block, while placeFuelCharges walks
// backwards through it.
type blockPrepayments struct {
	atLabel        fuelPrepayment // fuel that must be prepaid at the block's label
	atElseBranch   fuelPrepayment // fuel that must be prepaid at the start of the else branch
	elsePointIndex int            // index of the first rewritePoint in the else branch; 0 without an else
}

// placeFuelCharges decides where fuel is charged, in one backward pass. Fuel is charged in advance: the amount due at
// the start of a straight-line code segment is its own cost plus the amount due at its successor.
func (f *funcRewriter) placeFuelCharges() {
	f.prepaymentStack = f.prepaymentStack[:0]
	var next fuelPrepayment // fuel that must be prepaid at the start of the following segment
	for i := len(f.rewritePoints) - 1; i >= 0; i-- {
		p := &f.rewritePoints[i]
		top := len(f.prepaymentStack) - 1
		switch p.op {
		case opEnd:
			switch {
			case p.endsFunction:
				next = fuelPrepayment{}
			case p.endsLoop:
				f.prepaymentStack = append(f.prepaymentStack, blockPrepayments{})
			default:
				if p.skipFuelPrepayment {
					f.rewritePoints[i+1].fuelToCharge, next.fuelUnits = next.fuelUnits, 0
				}
				f.prepaymentStack = append(f.prepaymentStack, blockPrepayments{atLabel: next})
			}
		case opElse:
			f.prepaymentStack[top].atElseBranch, f.prepaymentStack[top].elsePointIndex = next, i+1
			next = f.prepaymentStack[top].atLabel
		case opBlock:
			f.prepaymentStack = f.prepaymentStack[:top]
		case opLoop:
			f.rewritePoints[i+1].fuelToCharge, next = next.fuelUnits, fuelPrepayment{}
			f.prepaymentStack = f.prepaymentStack[:top]
		case opIf:
			if b := f.prepaymentStack[top]; b.elsePointIndex == 0 {
				next = f.prepaymentAtBranch(b.atLabel, next, i+1)
			} else if b.atElseBranch.fuelUnits < next.fuelUnits || next.alwaysTraps {
				next = f.prepaymentAtBranch(b.atElseBranch, next, i+1)
			} else {
				next = f.prepaymentAtBranch(next, b.atElseBranch, b.elsePointIndex)
			}
			f.prepaymentStack = f.prepaymentStack[:top]
		case opBr:
			next = f.prepaymentAtLabel(p.labelOrFuncIndex)
		case opBrIf:
			next = f.prepaymentAtBranch(f.prepaymentAtLabel(p.labelOrFuncIndex), next, i+1)
		case opBrTable, opReturn:
			next = fuelPrepayment{}
		case opUnreachable:
			next = fuelPrepayment{alwaysTraps: true}
		}
		if !next.alwaysTraps {
			next.fuelUnits += p.segmentFuelCost
		}
	}
	f.rewritePoints[0].fuelToCharge = next.fuelUnits
}

// prepaymentAtLabel returns the fuel that must already have been charged when a branch reaches label i. It is zero for
// loop labels and the function's label.
func (f *funcRewriter) prepaymentAtLabel(i uint32) fuelPrepayment {
	if at := len(f.prepaymentStack) - 1 - int(i); at >= 0 {
		return f.prepaymentStack[at].atLabel
	}
	return fuelPrepayment{}
}

// prepaymentAtBranch returns the prepayment at a two-way branch. No charge can be inserted on the path named one, so
// its amount is prepaid, and the difference is charged at the start of the other path.
func (f *funcRewriter) prepaymentAtBranch(one, other fuelPrepayment, at int) fuelPrepayment {
	switch {
	case other.alwaysTraps:
		return one
	case one.alwaysTraps:
		return other
	}
	f.rewritePoints[at].fuelToCharge = other.fuelUnits - one.fuelUnits
	return one
}
