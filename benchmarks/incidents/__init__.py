"""The incident benchmark: plant memory problems in real etcds and score the doctor.

`plan` turns a seed into an incident. `incident` runs it, using `servers`, `background`
and `causes`, and `truth` checks the result by measurement. None of them imports the
doctor or the memory model. `views` saves the evidence and calls the doctor, `score`
compares its findings with the truth, and `advice` carries out its remedies.
"""
