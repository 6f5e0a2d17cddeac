"""The parts of sequence_test.py.

run.py drives one server and client.py sends the requests. Every other module is a family: a model
of one kind of data, steps that change it through any protocol that can, and views that compare
what each protocol shows with the model. To cover a new request, add a step or a view.

A seed must repeat its run, so every random choice comes from `self.random` and none depends on
time, on IDs that the server draws, or on the order of a set.
"""
