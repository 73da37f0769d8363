"""The incident benchmark: plant memory problems in real etcds and score the doctor.

To plant a cause is to run a load or apply a setting that creates a known problem.

`plan` turns a seed into an incident. `incident` runs it, using `servers`, `background`,
`causes` and `operations`, and `truth` measures the ground truth. None of these modules
imports the doctor or the memory model. `views` saves and loads the evidence, `score`
compares the doctor's findings with the ground truth, and `advice` applies the doctor's
remedies.
"""
