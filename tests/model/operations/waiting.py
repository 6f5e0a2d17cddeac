"""`confman run` gathers changes for half a second, so the other steps do not wait for it."""
from model.promises import expected_state, reported_states
from model.step import Step


class Wait(Step):
    """Awaits the programs under `confman run`. Then all promises are checked. Every seed ends
    with it."""
    weight = 0.5

    @staticmethod
    def pick(d, api):
        return dict(who="root")

    def model(self, m):
        pass

    def rest(self, c):
        return c.rest("GET", "deliveries")

    def accepted(self, world, reply):
        for app, running in world.apps.items():
            if app.kind != "sdk":   # The pause between restarts grows up to a minute.
                world.converge("what runs", lambda: {app.name: running.seen[-1]},
                               {app.name: running.form_of(world.m.view(app))}, world.patience)
            if app.kind == "reload":
                world.converge("the deliveries", lambda: reported_states(world, app.area).get(
                    app.name), expected_state(world, app))
