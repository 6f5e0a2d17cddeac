"""A seeded model test of the product's promises; model_test.py describes it."""
