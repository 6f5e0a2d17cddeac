"""The writes that pairs_test.py and loads_test.py make, and the means to make and judge them."""
