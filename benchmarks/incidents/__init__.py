"""The incident benchmark: plant memory problems in real etcds and score the doctor.

`plan` turns a seed into an incident. `incident` runs it, using `servers`, `background`,
`causes` and `operations`, and `truth` checks the result by measurement. None of them
imports the doctor or the memory model. `views` saves and loads the evidence, `score`
compares the doctor's findings with the truth, and `advice` carries out its remedies.
"""
