"""Operate the explorer's page, and read what it has drawn."""

from miniet.quantities import parse_size


class ExplorerPage:
    def __init__(self, page, url):
        self.page = page
        page.goto(url)
        page.locator(".box").first.wait_for()

    @property
    def endpoint(self):
        return self.page.locator("#connect pre").inner_text().split()[1].split("=")[1]

    def click(self, locator):
        locator.click()
        self.page.locator("body[aria-busy=false]").wait_for()

    def begin(self, lesson):
        self.click(self.page.locator("#lessons").get_by_text(lesson))

    def next(self, clicks=1):
        for _ in range(clicks):
            self.click(self.page.locator("#next"))

    def press(self, button, **fields):
        for name, value in fields.items():
            field = self.page.locator(f"[name={name}]")
            field.set_checked(value) if name == "prefix" else field.fill(str(value))
        stage = self.page.locator("#stage")
        self.click(stage.get_by_role("button", name=button, exact=True))

    def find(self, part, selector):
        return self.page.locator(f".box[data-part={part}] :is({selector})")

    def texts(self, part, selector):
        found = self.find(part, selector).all_inner_texts()
        return [" ".join(text.split()) for text in found]

    def mebibytes(self, part):
        """Return the size in a box's header, rounded."""
        return round(parse_size(self.texts(part, "header strong")[0]) / 2**20)

    def fits_width(self):
        return self.page.evaluate("document.documentElement.scrollWidth <= innerWidth")
