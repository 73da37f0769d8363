"""Operate the explorer's page, and read what it has drawn."""

from contextlib import contextmanager

from miniet.common.units import parse_size

DESKTOP = {"width": 1366, "height": 768}
PHONE = {"width": 390, "height": 800}
IS_FOCUS_IN_VIEW = """() => {
  const box = document.querySelector(".focus");
  const { left, top, width, height } = box.getBoundingClientRect();
  const shows = (y) => box.contains(document.elementFromPoint(left + width / 2, y));
  return shows(top + 4) && shows(top + height - 4);
}"""


class ExplorerPage:
    def __init__(self, page, url):
        self.page = page
        page.goto(url)
        page.locator("#explanation h1").wait_for()

    @property
    def endpoint(self):
        return self.page.locator("#connect pre").text_content().split()[1].split("=")[1]

    def click(self, locator):
        locator.click()
        self.page.locator("body[aria-busy=false]").wait_for()

    @contextmanager
    def answering(self, is_accepted):
        """Expect the page to ask for confirmation, and wait for the result."""
        self.page.once(
            "dialog", lambda it: it.accept() if is_accepted else it.dismiss()
        )
        with self.page.expect_event("dialog"):
            yield
        self.page.locator("body[aria-busy=false]").wait_for()

    def begin(self, lesson):
        self.click(self.page.locator("#lessons").get_by_text(lesson))

    def play(self, lesson):
        """Begin a lesson with all boxes and controls."""
        self.begin(lesson)
        self.toggle_free_play()

    def toggle_free_play(self):
        self.page.locator("#everything").click()

    def next(self, clicks=1):
        for _ in range(clicks):
            self.click(self.page.locator("#next"))

    def back(self, clicks=1):
        for _ in range(clicks):
            self.click(self.page.locator("#back"))

    def press(self, button, **fields):
        for name, value in fields.items():
            field = self.page.locator(f"[name={name}]")
            field.set_checked(value) if name == "prefix" else field.fill(str(value))
        stage = self.page.locator("#stage")
        self.click(stage.get_by_role("button", name=button, exact=True))

    def slide(self, label, *keys):
        """Move a slider of the large graph with the keyboard."""
        for key in keys:
            self.page.get_by_role("slider", name=label).press(key)
        self.page.locator("#controls[aria-busy=false]").wait_for()

    def act(self, name, fields):
        """Send an action as a button would, without filling in the form."""
        action = {"action": name} | {key: str(value) for key, value in fields.items()}
        self.page.evaluate("(action) => (act(action), lastRequest)", action)
        assert self.page.locator("#problem").text_content() == ""

    def find(self, part, selector):
        return self.page.locator(f".box[data-part={part}] :is({selector})")

    def texts(self, part, selector):
        found = self.find(part, selector).all_inner_texts()
        return [" ".join(text.split()) for text in found]

    def mebibytes(self, part):
        """Return the size in a box's header, rounded."""
        return round(parse_size(self.texts(part, "header strong")[0]) / 2**20)

    def rss(self):
        """Return the listed parts of etcd's RSS in MiB, and their `total`."""
        rows = self.page.locator("#rss .part").all_inner_texts()
        cells = (row.strip().split("\n") for row in rows)
        sizes = {name: size for name, *_, size in cells}
        sizes["total"] = self.page.locator("#rss header strong").inner_text()[2:]
        return {name: parse_size(size) / 2**20 for name, size in sizes.items()}

    def members(self, selector):
        """Return the text of a part of each member's row."""
        rows = self.page.locator("#members .member").all()
        texts = (row.locator(selector).all_text_contents() for row in rows)
        return [" ".join(" ".join(each).split()) for each in texts]

    def is_focus_in_view(self):
        """Whether the box that the lesson discusses is on the screen, and uncovered."""
        return self.page.evaluate(IS_FOCUS_IN_VIEW)

    def fits_height(self):
        cards = "#lesson, #rss, #stage"
        bottoms = "nodes => nodes.map((node) => node.getBoundingClientRect().bottom)"
        height = self.page.viewport_size["height"]
        return max(self.page.locator(cards).evaluate_all(bottoms)) <= height and (
            self.page.evaluate("document.documentElement.scrollHeight") <= height
        )

    def fits_width(self):
        return self.page.evaluate("document.documentElement.scrollWidth <= innerWidth")
