package wasmbin

// fuelPrepayment is the fuel that must already have been charged when execution reaches a position. If every path from
// there traps, alwaysTraps is set and the amount is irrelevant.
type fuelPrepayment struct {
	units       int64
	alwaysTraps bool
}

// blockCharges is the state of an enclosing block during the backward pass.
type blockCharges struct {
	label      fuelPrepayment // required at the block's label
	elseBranch fuelPrepayment // required at the start of the else branch
	elsePoint  int            // index of the point that ends the else branch's first segment; 0 without an else
}

// placeCharges decides where fuel is charged, in one backward pass. The prepayment at the start of a segment is its own
// cost plus the prepayment of its successor.
func (f *funcRewriter) placeCharges() {
	f.chargeStack = f.chargeStack[:0]
	var next fuelPrepayment // required at the start of the following segment
	for i := len(f.points) - 1; i >= 0; i-- {
		p := &f.points[i]
		top := len(f.chargeStack) - 1
		switch p.op {
		case opEnd:
			switch {
			case p.endsFunction:
				next = fuelPrepayment{}
			case p.endsLoop:
				f.chargeStack = append(f.chargeStack, blockCharges{})
			default:
				if p.notPrepaid {
					f.points[i+1].charge, next.units = next.units, 0
				}
				f.chargeStack = append(f.chargeStack, blockCharges{label: next})
			}
		case opElse:
			f.chargeStack[top].elseBranch, f.chargeStack[top].elsePoint = next, i+1
			next = f.chargeStack[top].label
		case opBlock:
			f.chargeStack = f.chargeStack[:top]
		case opLoop:
			f.points[i+1].charge, next = next.units, fuelPrepayment{}
			f.chargeStack = f.chargeStack[:top]
		case opIf:
			if b := f.chargeStack[top]; b.elsePoint == 0 {
				next = f.prepaymentAtBranch(b.label, next, i+1)
			} else if b.elseBranch.units < next.units || next.alwaysTraps {
				next = f.prepaymentAtBranch(b.elseBranch, next, i+1)
			} else {
				next = f.prepaymentAtBranch(next, b.elseBranch, b.elsePoint)
			}
			f.chargeStack = f.chargeStack[:top]
		case opBr:
			next = f.prepaymentAtLabel(p.index)
		case opBrIf:
			next = f.prepaymentAtBranch(f.prepaymentAtLabel(p.index), next, i+1)
		case opBrTable, opReturn:
			next = fuelPrepayment{}
		case opUnreachable:
			next = fuelPrepayment{alwaysTraps: true}
		}
		if !next.alwaysTraps {
			next.units += p.cost
		}
	}
	f.points[0].charge = next.units
}

// prepaymentAtLabel returns the prepayment required at a label. It is zero for loop labels and the function's label.
func (f *funcRewriter) prepaymentAtLabel(i uint32) fuelPrepayment {
	if at := len(f.chargeStack) - 1 - int(i); at >= 0 {
		return f.chargeStack[at].label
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
	f.points[at].charge = other.units - one.units
	return one
}
